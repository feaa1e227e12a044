package test

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	certs "github.com/cert-manager/cert-manager/pkg/apis/certmanager/v1"
	core "k8s.io/api/core/v1"
)

// patience is far longer than any step takes on a busy machine.
const patience = 2 * time.Minute

// pod does for one broker what Kubernetes would. The container is a chroot with the binary and the
// volumes, and /etc/hosts stands in for DNS. The pods share the machine's network, so each listens
// on a loopback address of its own.
type pod struct {
	t         *testing.T
	root, ip  string
	spec      core.PodSpec
	container core.Container
	env       []string
	broker    *exec.Cmd
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// issue does for the brokers' Certificate what cert-manager would.
func issue(t *testing.T, all chart) {
	want, ok := all["Certificate/tidewater"].(*certs.Certificate)
	if !ok {
		return
	}
	caKey, _ := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	key, _ := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	now := time.Now()
	ca := &x509.Certificate{Subject: pkix.Name{CommonName: "ca"}, IsCA: true, BasicConstraintsValid: true,
		KeyUsage: x509.KeyUsageCertSign, NotBefore: now, NotAfter: now.AddDate(1, 0, 0)}
	leaf := &x509.Certificate{DNSNames: want.Spec.DNSNames, NotBefore: now, NotAfter: now.Add(want.Spec.Duration.Duration)}
	for _, usage := range want.Spec.Usages {
		if u, ok := map[certs.KeyUsage]x509.ExtKeyUsage{certs.UsageServerAuth: x509.ExtKeyUsageServerAuth,
			certs.UsageClientAuth: x509.ExtKeyUsageClientAuth}[usage]; ok {
			leaf.ExtKeyUsage = append(leaf.ExtKeyUsage, u)
		}
	}
	caDER, errCA := x509.CreateCertificate(rand.Reader, ca, ca, caKey.Public(), caKey)
	leafDER, errLeaf := x509.CreateCertificate(rand.Reader, leaf, ca, key.Public(), caKey)
	keyDER, errKey := x509.MarshalECPrivateKey(key)
	check(t, errors.Join(errCA, errLeaf, errKey))
	encode := func(kind string, der []byte) []byte { return pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}) }
	all["Secret/"+want.Spec.SecretName] = &core.Secret{Data: map[string][]byte{
		"ca.crt": encode("CERTIFICATE", caDER), "tls.crt": encode("CERTIFICATE", leafDER), "tls.key": encode("EC PRIVATE KEY", keyDER),
	}}
}

func newPods(t *testing.T, all chart) (pods []*pod) {
	issue(t, all)
	binary, err := os.ReadFile("../../../bin/tidewater")
	check(t, err)
	set := all.brokers()
	var network [2]byte
	rand.Read(network[:])
	ip := func(i int) string { return fmt.Sprintf("127.%d.%d.%d", network[0]%250+1, network[1], i+1) }
	hosts := ""
	for i := range int(*set.Spec.Replicas) {
		hosts += fmt.Sprintf("%s %s-%d.%s.%s.svc.cluster.local\n", ip(i), set.Name, i, set.Spec.ServiceName, namespace)
	}
	for i := range int(*set.Spec.Replicas) {
		p := &pod{t: t, root: t.TempDir(), ip: ip(i), spec: set.Spec.Template.Spec, container: set.Spec.Template.Spec.Containers[0]}
		check(t, os.Chmod(p.root, 0o755))
		p.write("/tidewater", binary, 0o755)
		p.write("/etc/hosts", []byte(hosts+p.ip+" localhost\n"), 0o644)
		p.mount(all)
		p.setEnv(map[string]string{
			"metadata.name": fmt.Sprint(set.Name, "-", i),
			"metadata.labels['apps.kubernetes.io/pod-index']": fmt.Sprint(i),
			"metadata.labels['topology.kubernetes.io/zone']":  fmt.Sprint("zone-", i),
		})
		t.Cleanup(func() {
			if p.broker != nil {
				_ = p.broker.Process.Kill()
				_ = p.broker.Wait()
			}
			if log, _ := os.ReadFile(p.root + "/log"); t.Failed() {
				t.Logf("log of pod %d:\n%s", i, log[max(0, len(log)-3000):])
			}
		})
		pods = append(pods, p)
	}
	return pods
}

func (p *pod) write(name string, text []byte, mode os.FileMode) {
	path := filepath.Join(p.root, name)
	check(p.t, errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, text, mode), os.Chown(path, 0, int(*p.spec.SecurityContext.FSGroup))))
}

func (p *pod) mount(all chart) {
	for _, m := range p.container.VolumeMounts {
		if dir := filepath.Join(p.root, m.MountPath); m.Name == all.brokers().Spec.VolumeClaimTemplates[0].Name {
			check(p.t, errors.Join(os.MkdirAll(dir, 0o755), os.Chown(dir, 0, int(*p.spec.SecurityContext.FSGroup)), os.Chmod(dir, 0o770)))
		}
		for _, v := range p.spec.Volumes {
			if v.Name == m.Name && v.ConfigMap != nil {
				for name, text := range all["ConfigMap/"+v.ConfigMap.Name].(*core.ConfigMap).Data {
					p.write(m.MountPath+"/"+name, []byte(text), 0o644)
				}
			} else if v.Name == m.Name {
				for name, text := range all["Secret/"+v.Secret.SecretName].(*core.Secret).Data {
					p.write(m.MountPath+"/"+name, text, os.FileMode(*v.Secret.DefaultMode))
				}
			}
		}
	}
}

func (p *pod) setEnv(fields map[string]string) {
	var earlier []string
	for _, v := range p.container.Env {
		value := strings.NewReplacer(earlier...).Replace(v.Value)
		if v.ValueFrom != nil {
			value = fields[v.ValueFrom.FieldRef.FieldPath]
		}
		earlier, p.env = append(earlier, "$("+v.Name+")", value), append(p.env, v.Name+"="+value)
	}
	// The only change to the chart's settings: the host of each listen address.
	path := p.container.WorkingDir + "/tidewater.yaml"
	settings, err := os.ReadFile(p.root + path)
	check(p.t, err)
	p.write(path, []byte(strings.ReplaceAll(string(settings), `-addr: ":`, `-addr: "`+p.ip+":")), 0o644)
}

func (p *pod) command(ctx context.Context, args []string) *exec.Cmd {
	c := exec.CommandContext(ctx, args[0], args[1:]...)
	user := p.spec.SecurityContext
	c.Env, c.Dir = p.env, p.container.WorkingDir
	c.SysProcAttr = &syscall.SysProcAttr{Chroot: p.root, Credential: &syscall.Credential{Uid: uint32(*user.RunAsUser), Gid: uint32(*user.RunAsGroup)}}
	return c
}

// exec is `kubectl exec`.
func (p *pod) exec(stdin string, args ...string) (string, error) {
	ctx, stop := context.WithTimeout(p.t.Context(), patience)
	defer stop()
	c := p.command(ctx, args)
	var said strings.Builder
	c.Stdin, c.Stderr = strings.NewReader(stdin), &said
	out, err := c.Output()
	if err != nil || strings.Contains(said.String(), "unknown environment variable") {
		return "", fmt.Errorf("%v: %v: %s%s", args, err, out, &said)
	}
	return string(out), nil
}

func (p *pod) must(stdin, line string) string {
	p.t.Helper()
	out, err := p.exec(stdin, strings.Fields("/tidewater "+line)...)
	check(p.t, err)
	return out
}

func (p *pod) start() {
	log, err := os.Create(p.root + "/log")
	check(p.t, err)
	defer log.Close()
	c := p.command(context.Background(), p.container.Command)
	c.Stdout, c.Stderr = log, log
	check(p.t, c.Start())
	p.broker = c
}

func until(t *testing.T, ok func() error) {
	t.Helper()
	for end := time.Now().Add(patience); ; time.Sleep(200 * time.Millisecond) {
		if err := ok(); err == nil || time.Now().After(end) {
			check(t, err)
			return
		}
	}
}

// awaitReady runs the probes until they pass. Like the kubelet, it does not verify certificates.
func (p *pod) awaitReady() {
	until(p.t, func() error { _, err := p.exec("", p.container.StartupProbe.Exec.Command...); return err })
	client := http.Client{Timeout: patience, Transport: &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, DisableKeepAlives: true}}
	for _, get := range []*core.HTTPGetAction{p.container.LivenessProbe.HTTPGet, p.container.ReadinessProbe.HTTPGet} {
		ports := map[string]int32{}
		for _, port := range p.container.Ports {
			ports[port.Name] = port.ContainerPort
		}
		until(p.t, func() error {
			res, err := client.Get(fmt.Sprintf("%s://%s:%d%s", get.Scheme, p.ip, ports[get.Port.StrVal], get.Path))
			if err == nil && res.Body.Close() == nil && res.StatusCode != http.StatusOK {
				err = errors.New(res.Status)
			}
			return err
		})
	}
}

// awaitState waits until p reports a state for a broker, in the broker's zone.
func (p *pod) awaitState(id int, state string) {
	until(p.t, func() error {
		var status struct {
			Brokers []struct{ State, Rack string }
		}
		check(p.t, json.Unmarshal([]byte(p.must("", "cluster status -o json")), &status))
		if len(status.Brokers) != 3 || status.Brokers[id].State != state || status.Brokers[id].Rack != fmt.Sprint("zone-", id) {
			return fmt.Errorf("want broker %d %s: %+v", id, state, status)
		}
		return nil
	})
}

// The rendered pods form a cluster, and keep all records through a rolling restart with the chart's
// hooks.
func TestBrokersRunAndRestart(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("a chroot needs root")
	}
	const settings = "settings: {memory: 64MiB, cache-bytes: 10737418240}\n"
	for name, values := range map[string]string{"secured": "", "open": "tls: {enabled: false}\nauth: {enabled: false}"} {
		t.Run(name, func(t *testing.T) {
			pods := newPods(t, render(t, settings+values))
			pods[0].must("", "check")
			for _, p := range pods {
				p.start()
			}
			for _, p := range pods {
				p.awaitReady()
			}
			for id := range pods {
				pods[0].awaitState(id, "active")
			}
			pods[0].must("", "topic create orders -p 3 -r 3")
			for id := len(pods) - 1; id >= 0; id-- {
				p, other := pods[id], pods[(id+1)%len(pods)]
				p.must("before\n", "produce orders")
				until(t, func() error { _, err := p.exec("", p.container.Lifecycle.PreStop.Exec.Command...); return err })
				other.awaitState(id, "maintenance")
				check(t, errors.Join(p.broker.Process.Signal(syscall.SIGTERM), p.broker.Wait()))
				other.must("meanwhile\n", "produce orders")
				p.start()
				p.awaitReady()
				other.awaitState(id, "active")
			}
			if out := pods[0].must("", "consume orders --from earliest"); strings.Count(out, "before") != 3 || strings.Count(out, "meanwhile") != 3 {
				t.Errorf("the topic has:\n%s", out)
			}
			pods[0].must("", "schema list")
			if out := pods[0].must("", "debug bundle --cpu-profile 0 --file -"); !strings.Contains(out, "log.txt") {
				t.Error("the debug bundle has no log")
			}
			if _, err := pods[0].exec("", "/tidewater", "topic", "list", "--user", "stranger"); name == "secured" && err == nil {
				t.Error("an unknown user can list topics")
			}
		})
	}
}
