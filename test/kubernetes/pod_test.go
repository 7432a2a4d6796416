//go:build process

package kubernetes

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/kvorum/kvorum/internal/testenv/launch"
	"github.com/kvorum/kvorum/internal/testenv/process"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

// object is what the tests need of an object in a manifest.
type object struct {
	Kind     string
	Metadata struct{ Name string }
	Spec     struct {
		podSpec  `yaml:",inline"` // of a Pod
		Replicas int
		Template struct{ Spec podSpec }
	}
}

type podSpec struct {
	InitContainers []container `yaml:"initContainers"`
	Containers     []container
}

type container struct {
	Command        []string
	Env            []variable
	Ports          []containerPort
	StartupProbe   probe `yaml:"startupProbe"`
	ReadinessProbe probe `yaml:"readinessProbe"`
	LivenessProbe  probe `yaml:"livenessProbe"`
}

type containerPort struct {
	Name   string
	Number string `yaml:"containerPort"`
}

type variable struct {
	Name, Value string
	ValueFrom   struct {
		FieldRef struct {
			FieldPath string `yaml:"fieldPath"`
		} `yaml:"fieldRef"`
	} `yaml:"valueFrom"`
}

type probe struct {
	HTTPGet struct{ Host, Path, Port string } `yaml:"httpGet"`
}

// readObjects returns the objects of a manifest by kind; the last one of each.
func readObjects(t *testing.T, file string) map[string]object {
	t.Helper()
	f, err := os.Open(file)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	all := map[string]object{}
	for decoder := yaml.NewDecoder(f); ; {
		var o object
		if err := decoder.Decode(&o); errors.Is(err, io.EOF) {
			return all
		} else if err != nil {
			t.Fatalf("%s: %v", file, err)
		}
		all[o.Kind] = o
	}
}

// expand replaces $(NAME), as kubelet does.
func expand(text string, variables map[string]string) string {
	for name, value := range variables {
		text = strings.ReplaceAll(text, "$("+name+")", value)
	}
	return text
}

// pod runs the container of a pod as a process, and starts it again whenever it ends.
type pod struct {
	container container
	address   string            // takes the place of an unspecified address in probes
	fields    map[string]string // of the pod, for fieldRef
	local     *strings.Replacer // from the names, addresses and files in the manifest to those of the test

	output output
	mu     sync.Mutex
	child  *launch.Child
	wanted bool // false: deleted
	ended  chan struct{}
}

func (p *pod) start(t testing.TB) {
	t.Helper()
	variables := map[string]string{}
	var env []string
	for _, v := range p.container.Env {
		value := expand(v.Value, variables)
		if path := v.ValueFrom.FieldRef.FieldPath; path != "" {
			value = p.fields[path]
		}
		variables[v.Name] = value
		env = append(env, v.Name+"="+p.local.Replace(value))
	}
	var args []string
	for _, arg := range p.container.Command {
		args = append(args, p.local.Replace(expand(arg, variables)))
	}
	binary := process.Binary(t)
	p.wanted, p.ended = true, make(chan struct{})
	go func() {
		defer close(p.ended)
		for p.run(t, binary, args, env) {
			time.Sleep(100 * time.Millisecond) // kubelet waits longer
		}
	}()
	t.Cleanup(func() { p.delete(syscall.SIGKILL) })
}

// run runs the process once, and reports whether it should start again.
func (p *pod) run(t testing.TB, binary string, args, env []string) bool {
	p.mu.Lock()
	if !p.wanted || t.Context().Err() != nil {
		p.mu.Unlock()
		return false
	}
	child := launch.Start(t, &exec.Cmd{Path: binary, Args: args, Env: env, Stdout: &p.output, Stderr: &p.output})
	p.child = child
	p.mu.Unlock()
	<-child.Exited() // the output says why
	return true
}

// delete ends the pod by a signal, and returns once it has ended.
func (p *pod) delete(signal syscall.Signal) {
	p.mu.Lock()
	p.wanted = false
	if p.child != nil {
		p.child.Signal(signal)
	}
	p.mu.Unlock()
	<-p.ended
}

// passes reports whether a probe succeeds.
func (p *pod) passes(t testing.TB, one probe) bool {
	t.Helper()
	get := one.HTTPGet
	if get.Path == "" {
		t.Fatal("the manifest has no such probe")
	}
	number := get.Port
	for _, named := range p.container.Ports {
		if named.Name == number {
			number = named.Number
		}
	}
	host := p.address
	if get.Host != "" {
		host = get.Host
	}
	ctx, cancel := context.WithTimeout(t.Context(), 15*time.Second)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+p.local.Replace(net.JoinHostPort(host, number))+get.Path, nil)
	if err != nil {
		t.Fatal(err)
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return false
	}
	defer response.Body.Close()
	return response.StatusCode >= 200 && response.StatusCode < 400
}

func (p *pod) awaitReady(t testing.TB) {
	t.Helper()
	defer func() {
		if t.Failed() {
			t.Logf("the output of %v:\n%s", p.container.Command, &p.output)
		}
	}()
	wait.For(t, "the startup probe", func() bool { return p.passes(t, p.container.StartupProbe) })
	wait.For(t, "the readiness probe", func() bool { return p.passes(t, p.container.ReadinessProbe) })
	if !p.passes(t, p.container.LivenessProbe) {
		t.Error("a ready pod is not alive")
	}
}

type output struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (o *output) Write(b []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.text.Write(b)
}

func (o *output) String() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.text.String()
}
