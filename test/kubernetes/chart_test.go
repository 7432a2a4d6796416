//go:build process

package kubernetes

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"go.yaml.in/yaml/v3"

	"github.com/kvorum/kvorum/internal/system/buildinfo"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/process"
	"github.com/kvorum/kvorum/internal/testenv/program"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

const (
	chart        = "../../deploy/helm/kvorum"
	rootPassword = `a "password": $(POD)`
)

func TestChart_HasTheVersionOfTheSource(t *testing.T) {
	var metadata struct {
		Version    string
		AppVersion string `yaml:"appVersion"`
	}
	text, err := os.ReadFile(chart + "/Chart.yaml")
	if err := errors.Join(err, yaml.Unmarshal(text, &metadata)); err != nil {
		t.Fatal(err)
	}
	if metadata.AppVersion != buildinfo.Release || "v"+metadata.Version != buildinfo.Release {
		t.Errorf("the chart is %+v, the source %s", metadata, buildinfo.Release)
	}
}

// tools runs helm and kubectl against a real kube-apiserver.
type tools struct {
	t   *testing.T
	env []string
}

func newTools(t *testing.T) tools {
	testenv.Campaign(t)
	api, home := startAPIServer(t, []string{process.Start(t, process.Options{}).ClientAddr}), t.TempDir()
	config := fmt.Sprintf(`{"apiVersion": "v1", "kind": "Config", "current-context": "test",
		"clusters": [{"name": "test", "cluster": {"server": %q, "insecure-skip-tls-verify": true}}],
		"users": [{"name": "test", "user": {"token": %q}}],
		"contexts": [{"name": "test", "context": {"cluster": "test", "user": "test", "namespace": "shop"}}]}`, api.url, token)
	writeFile(t, filepath.Join(home, "config"), config)
	k := tools{t, []string{"PATH=" + os.Getenv("PATH"), "HOME=" + home, "KUBECONFIG=" + filepath.Join(home, "config")}}
	k.must("kubectl", "create", "namespace", "shop")
	k.must("kubectl", "label", "namespace", "shop", "pod-security.kubernetes.io/warn=restricted")
	return k
}

func writeFile(t *testing.T, name, text string) {
	t.Helper()
	if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

// try returns the output of a command. A warning, such as one about pod security, is an error.
func (k tools) try(name string, args ...string) (string, error) {
	var problems strings.Builder
	cmd := exec.CommandContext(k.t.Context(), name, args...)
	cmd.Env, cmd.Stderr = k.env, &problems
	out, err := cmd.Output()
	if err != nil || strings.Contains(problems.String(), "Warning") {
		return "", fmt.Errorf("%v: %v\n%s%s", cmd, err, out, &problems)
	}
	return string(out), nil
}

func (k tools) must(name string, args ...string) string {
	k.t.Helper()
	out, err := k.try(name, args...)
	if err != nil {
		k.t.Fatal(err)
	}
	return out
}

// helm returns the arguments of a helm command for the release "kvorum", with the required values and further ones.
func helm(command string, values ...string) []string {
	args := append(strings.Fields(command), "kvorum", chart, "--set=tls.existingSecret=ca,auth.existingSecret=root")
	for _, value := range values {
		args = append(args, "--set="+value)
	}
	return args
}

const renderUpgrade = "template --is-upgrade --dry-run=server" // sees the installed objects

// render returns the objects of the chart after the API server has validated them.
func (k tools) render(values ...string) map[string]object {
	k.t.Helper()
	file := filepath.Join(k.t.TempDir(), "chart.yaml")
	writeFile(k.t, file, k.must("helm", helm(renderUpgrade, values...)...))
	k.must("kubectl", "apply", "--server-side", "--force-conflicts", "--dry-run=server", "--validate=strict", "-f", file)
	return readObjects(k.t, file)
}

func (k tools) wantRejected(reason string, values ...string) {
	k.t.Helper()
	_, err := k.try("helm", helm(renderUpgrade, values...)...)
	if _, output, _ := strings.Cut(fmt.Sprint(err), "\n"); !strings.Contains(output, reason) {
		k.t.Errorf("%v: got %v, want an error with %q", values, err, reason)
	}
}

// reportReady does what the controller of the StatefulSet does when pods pass their probes.
func (k tools) reportReady(pods int) {
	k.t.Helper()
	k.must("kubectl", "patch", "statefulset/kvorum", "--subresource=status", "--type=merge",
		fmt.Sprintf(`--patch={"status": {"replicas": %d, "readyReplicas": %[1]d}}`, pods))
}

// wantCompaction checks the compaction flags that an upgrade with these values would give the members.
func (k tools) wantCompaction(want string, values ...string) {
	k.t.Helper()
	flags := regexp.MustCompile(`--auto-compaction-(retention|when-full)\S*`)
	got := flags.FindAllString(k.must("helm", helm(renderUpgrade, values...)...), -1)
	if strings.Join(got, " ") != want {
		k.t.Errorf("%v: got %v, want %s", values, got, want)
	}
}

// TestChart installs the chart, runs its pods as processes, and scales it up and down.
func TestChart(t *testing.T) {
	k := newTools(t)
	k.must("helm", "lint", "--strict", chart, "--set=tls.existingSecret=ca,auth.existingSecret=root")
	k.wantRejected("set tls.existingSecret", "tls.existingSecret=")
	k.wantRejected("set auth.existingSecret", "auth.existingSecret=")
	k.wantRejected("replicas", "replicas=1")
	k.wantRejected("enabld", "auth.enabld=false")
	k.wantRejected("add --set compaction.retention=", "compaction.mode=revision")
	k.render("compaction.mode=revision", "compaction.retention=10000")
	k.wantRejected("set only one of", "backup.to=s3://a/b", "backup.existingClaim=backups")
	k.render("tls.clients=false", "auth.enabled=false", "networkPolicy.enabled=false", "disruptionBudget.enabled=false",
		"backup.to=s3://a/b", "backup.existingSecret=aws", "persistence.storageClass=fast", "extraArgs={--console=off}")

	t.Run("an upgrade from the last release keeps the retention", func(t *testing.T) {
		k, install := tools{t, k.env}, helm("install")
		install[slices.Index(install, chart)] = program.Source(t, program.Last().Commit) + "/deploy/helm/kvorum"
		k.must("helm", install...)
		k.wantCompaction("--auto-compaction-retention=72h")
		k.must("helm", "uninstall", "kvorum")
	})

	const backups = "backup.existingClaim=backups"
	objects := k.render(backups)
	k.must("helm", helm("install", backups)...)
	k.must("kubectl", "get", "service/kvorum", "service/kvorum-members", "pdb/kvorum", "networkpolicy/kvorum")

	k.wantCompaction("--auto-compaction-retention=72h")
	k.wantCompaction("--auto-compaction-retention=0", "compaction.retention=0")
	if out := k.must("helm", helm("template")...); !strings.Contains(out, "--auto-compaction-retention=72h") {
		t.Errorf("without a connection, the chart does not keep three days of history:\n%s", out)
	}

	s := newStatefulSetOf(t, objects["StatefulSet"])
	writeFile(t, filepath.Join(s.secrets, "root-password"), rootPassword+"\n")
	s.start(0, 1, 2)
	for _, endpoint := range s.client.Endpoints() {
		anonymous := s.secureClient("", endpoint)
		if _, err := anonymous.Get(t.Context(), "a"); !errors.Is(err, rpctypes.ErrUserEmpty) {
			t.Errorf("%s serves a client without a user: %v", endpoint, err)
		}
	}
	s.client = s.secureClient("root", s.client.Endpoints()...)
	if _, err := s.client.Put(t.Context(), "a", "1"); err != nil {
		t.Fatal(err)
	}
	wait.For(t, "a backup", func() bool {
		found, _ := filepath.Glob(filepath.Join(s.backups, "*.db.zst"))
		return len(found) > 0
	})

	s.delete(syscall.SIGKILL, 0)
	s.loseVolume(0)
	s.start(0)

	k.must("helm", helm("upgrade", backups, "replicas=5")...)
	k.reportReady(2)
	k.wantRejected("set replicas=4 first", backups, "replicas=3")
	k.reportReady(3) // the new pods have never started
	s.runJob(k.render(backups, "replicas=3")["Job"])
	s.start(3, 4)
	k.wantRejected(`patch pvc data-kvorum-0 data-kvorum-1`, backups, "replicas=5", "persistence.size=30Gi")
	k.render(backups, "replicas=5", "persistence.size=20480Mi")
	k.reportReady(4)
	k.must("kubectl", "create", "serviceaccount", "default")
	k.must("kubectl", "label", "namespace", "shop", "pod-security.kubernetes.io/warn-") // the pod only has a status
	k.must("kubectl", "run", "kvorum-4", "--image=kvorum")
	k.must("kubectl", "label", "namespace", "shop", "pod-security.kubernetes.io/warn=restricted")
	k.must("kubectl", "patch", "pod/kvorum-4", "--subresource=status", "--type=merge", `--patch={"status": {"phase": "Running"}}`)
	k.wantRejected("only 4 of 5 members are ready", backups, "replicas=4")
	k.wantRejected("would stop another one", backups, "replicas=5", "image.tag=next")
	k.render(backups, "replicas=5", "image.tag=next", "restartWhileUnready=true")
	k.reportReady(5)
	k.render(backups, "replicas=5", "image.tag=next")
	k.wantRejected("set replicas=4 first", backups, "replicas=3")
	k.wantRejected("an upgrade of its own", backups, "replicas=4", "quota=4GiB")
	if _, has := k.render(backups, "replicas=5")["Job"]; has {
		t.Error("an upgrade that keeps all members removes one")
	}

	job := k.render(backups, "replicas=4")["Job"]
	s.delete(syscall.SIGTERM, 4)
	s.runJob(job)
	names, _ := s.members()
	r, err := s.client.Get(t.Context(), "a")
	if !slices.Equal(names, []string{"kvorum-0", "kvorum-1", "kvorum-2", "kvorum-3"}) || err != nil || len(r.Kvs) != 1 {
		t.Errorf("after scaling down: members %v with %v, %v", names, r, err)
	}

	// Without TLS for clients, the job logs in with the password.
	k.must("helm", helm("upgrade", "tls.clients=false", "replicas=5")...)
	if _, has := k.render("tls.clients=false", "replicas=4")["Job"]; !has {
		t.Error("no job removes the member")
	}
}

// secureClient returns a client that verifies the members under the name of their service.
func (s *statefulSet) secureClient(user string, endpoints ...string) *clientv3.Client {
	s.t.Helper()
	roots := x509.NewCertPool()
	if text, err := os.ReadFile(filepath.Join(s.secrets, "ca.crt")); err != nil || !roots.AppendCertsFromPEM(text) {
		s.t.Fatalf("ca.crt: %v", err)
	}
	c, err := clientv3.New(clientv3.Config{
		Endpoints: endpoints, TLS: &tls.Config{RootCAs: roots, ServerName: "kvorum.shop.svc"}, Logger: zap.NewNop(),
		Username: user, Password: rootPassword, DialTimeout: time.Minute,
	})
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() { c.Close() })
	return c
}

// runJob runs the containers of a job in their order, and retries with a new pod until all succeed.
func (s *statefulSet) runJob(job object) {
	s.t.Helper()
	spec := job.Spec.Template.Spec
	if len(spec.Containers) == 0 {
		s.t.Fatal("the chart has no such job")
	}
	wait.For(s.t, "the job to succeed", func() bool {
		ctx, cancel := context.WithTimeout(s.t.Context(), time.Minute)
		defer cancel()
		emptyDir := s.t.TempDir()
		for _, c := range slices.Concat(spec.InitContainers, spec.Containers) {
			cmd := exec.CommandContext(ctx, process.Binary(s.t))
			cmd.Args, cmd.Env = nil, []string{}
			for _, arg := range c.Command {
				cmd.Args = append(cmd.Args, strings.ReplaceAll(s.pods[0].local.Replace(arg), "/run/kvorum", emptyDir))
			}
			if out, err := cmd.CombinedOutput(); err != nil {
				s.t.Logf("%v: %v\n%s", cmd.Args, err, out)
				return false
			}
		}
		return true
	})
}
