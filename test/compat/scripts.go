package main

import (
	"context"
	"embed"
	"os"
	"path/filepath"
	"strconv"

	"tidewater/bench/peer"
)

//go:embed clients
var clients embed.FS

// scripts puts the clients' scripts where they find their packages.
func scripts(dir string) error {
	all, err := clients.ReadDir("clients")
	if err != nil {
		return err
	}
	for _, e := range all {
		text, err := clients.ReadFile("clients/" + e.Name())
		if err != nil {
			return err
		}
		if err := os.WriteFile(filepath.Join(dir, e.Name()), text, 0o644); err != nil {
			return err
		}
	}
	return nil
}

// scriptEnvironment tells a script of the brokers, and where jars are.
func scriptEnvironment(_ context.Context, w *testbed) ([]string, error) {
	env := []string{"BROKERS=" + w.list(), "REPLICAS=" + strconv.Itoa(w.nodes), "SPARK_JARS=" + filepath.Join(w.tools, "spark")}
	if w.replica != "" {
		env = append(env, "REPLICA_BROKERS="+w.replica)
	}
	if w.second != nil {
		env = append(env, "SECOND_BROKERS="+w.second.list())
	}
	return env, nil
}

// python prepares a script with the packages of requirements.txt, and more.
func python(script string, more ...string) func(context.Context, string) ([]string, error) {
	return func(ctx context.Context, dir string) ([]string, error) {
		venv := filepath.Join(dir, "venv")
		interpreter := filepath.Join(venv, "bin", "python")
		if _, err := os.Stat(interpreter); err != nil {
			if err := command(ctx, "", "python3", "-m", "venv", venv); err != nil {
				return nil, err
			}
		}
		if err := scripts(dir); err != nil {
			return nil, err
		}
		install := append([]string{interpreter, "-m", "pip", "install", "-q", "--disable-pip-version-check", "-r", "requirements.txt"}, more...)
		return []string{interpreter, "-B", filepath.Join(dir, script)}, command(ctx, dir, install...)
	}
}

func javaScript(script string) func(context.Context, string) ([]string, error) {
	return func(ctx context.Context, dir string) ([]string, error) {
		if err := scripts(dir); err != nil {
			return nil, err
		}
		return []string{"node", filepath.Join(dir, script)},
			command(ctx, dir, "npm", "install", "--no-audit", "--no-fund", "--silent", "--ignore-scripts")
	}
}

// kafkaTools prepares a script that runs Kafka's command line tools, of the reference's version.
func kafkaTools(script string) func(context.Context, string) ([]string, error) {
	return func(ctx context.Context, dir string) ([]string, error) {
		run, err := python(script)(ctx, dir)
		if err != nil {
			return nil, err
		}
		k, err := gatherKafka(ctx, dir)
		if err != nil {
			return nil, err
		}
		return append([]string{"env", "KAFKA_JARS=" + k.Libs()}, run...), nil
	}
}

// kafkaConnect prepares a script that runs Kafka Connect or MirrorMaker, of the version in
// kafka.xml.
func kafkaConnect(script string) func(context.Context, string) ([]string, error) {
	return func(ctx context.Context, dir string) ([]string, error) {
		run, err := python(script)(ctx, dir)
		if err != nil {
			return nil, err
		}
		// Jars of an earlier version must not stay on the class path.
		libs := filepath.Join(dir, "kafka")
		if err := os.RemoveAll(libs); err != nil {
			return nil, err
		}
		return append([]string{"env", "KAFKA_JARS=" + libs}, run...), jars(ctx, dir, "kafka")
	}
}

func spark(ctx context.Context, dir string) ([]string, error) {
	run, err := python("spark.py", "pyspark==4.3.0")(ctx, dir)
	if err != nil {
		return nil, err
	}
	return run, jars(ctx, dir, "spark")
}

// jars gets what the project file of a name depends on into a directory of that
// name.
func jars(ctx context.Context, dir, name string) error {
	return command(ctx, dir, "mvn", "-q", "-B", "-f", name+".xml", "dependency:copy-dependencies",
		"-DincludeScope=runtime", "-DoutputDirectory="+filepath.Join(dir, name))
}

// gatherKafka gets the reference, where `make bench-kafka` keeps it, too.
func gatherKafka(ctx context.Context, tools string) (*peer.Kafka, error) {
	return peer.Gather(ctx, filepath.Join(filepath.Dir(tools), "tidewater-bench"))
}
