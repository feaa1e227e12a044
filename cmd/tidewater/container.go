package main

import (
	"cmp"
	"fmt"
	"io"
	"log/slog"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"tidewater/internal/devenv/container"
	"tidewater/internal/devenv/secretfile"
	"tidewater/server"
)

func containerCommand() *cobra.Command {
	c := &cobra.Command{Use: "container", Short: "Run a step inside the image, which has no shell", Hidden: true}
	c.AddCommand(&cobra.Command{
		Use: "health", Short: "Fail unless the server in this container is ready; the image's health check", Args: cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error { return container.CheckHealth(container.HealthSocket) },
	}, &cobra.Command{
		Use: "token FILE", Short: "Create a random admin token, unless the file exists", Args: cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error { return secretfile.Ensure(args[0]) },
	})
	return c
}

// reportReadiness reports to systemd and to the image's health check.
func reportReadiness(log *slog.Logger, readiness func() error) (stop func()) {
	systemd, image := notifyWhenReady(log, readiness), serveHealth(log, readiness)
	return func() { systemd(); image() }
}

func serveHealth(log *slog.Logger, readiness func() error) (stop func()) {
	stop, err := container.ServeHealth(container.HealthSocket, readiness)
	if err != nil {
		log.Warn("failed to listen for the image's health check; use /health/ready at admin-addr", "error", err)
	}
	return stop
}

// fitToImage lets the host and other containers use a broker of dev. It keeps a user's settings.
func fitToImage(cfg *server.Config, dir string) error {
	if container.Open(cfg.KafkaAddr) && !strings.HasSuffix(cfg.KafkaAddr, ":0") {
		cfg.KafkaAdvertised = cmp.Or(cfg.KafkaAdvertised, container.Published(cfg.KafkaAddr))
	}
	if len(cfg.KafkaListeners) == 0 {
		cfg.KafkaListeners = container.KafkaListeners(cfg.KafkaSecurity, cfg.KafkaAddr)
	}
	if !container.Open(cfg.AdminAddr) || cfg.AdminTokenFile != "" || cfg.ConsoleAllowRemote {
		return nil
	}
	cfg.AdminTokenFile = filepath.Join(dir, "admin-token")
	return secretfile.Ensure(cfg.AdminTokenFile)
}

func clientAddrs(cfg *server.Config) []*string {
	return []*string{&cfg.KafkaAddr, &cfg.AdminAddr, &cfg.RegistryAddr, &cfg.CatalogAddr, &cfg.ProxyAddr}
}

// asShown replaces the listen addresses by those that clients on the host use.
func asShown(cfg server.Config) server.Config {
	cfg.KafkaAddr = cmp.Or(cfg.KafkaAdvertised, cfg.KafkaAddr)
	for _, addr := range clientAddrs(&cfg) {
		*addr = container.Published(*addr)
	}
	return cfg
}

// imageBanner prints what a user of dev in the image has to know.
func imageBanner(w io.Writer, cfg *server.Config) {
	if !container.Open(cfg.KafkaAddr) {
		return
	}
	fmt.Fprintln(w, "In the image, dev listens on all interfaces. Publish its ports on 127.0.0.1 only.")
	if listeners, _ := cfg.Listeners(); len(listeners) > 1 {
		fmt.Fprintln(w, "  Kafka for other containers:", cmp.Or(listeners[1].Advertised, listeners[1].Addr))
	}
	if path, err := filepath.Abs(cfg.AdminTokenFile); cfg.AdminTokenFile != "" && err == nil {
		fmt.Fprintf(w, "  token for the console and for --token-file: docker cp CONTAINER:%s .\n", path)
	}
}
