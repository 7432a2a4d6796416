package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

const (
	fleetSource = "./test/bench/internal/fleet"
	fleetKey    = "/app/pool"
	plainKind   = "plain"
)

// processMachines limits the machines of one process. They share its garbage collections, which real machines do not. With
// thousands in a process, a collection would stall them together for several seconds.
const processMachines = 500

// fleetVariant is a kind of machine, and how it reaches the members.
type fleetVariant struct {
	name, what string
	kind       string // see fleetSource
	secure     bool
	proxies    int
	storm      bool
}

// fleet is the processes of one run, beside the members.
type fleet struct {
	fleetVariant
	target   *target
	operator *clientv3.Client
	proxies  []*server
	machines []*server // each plays up to processMachines
	dir      string
	launch   func(first int) error // starts the process whose first machine has a number

	killed          *server // a member; may be nil
	expiredAtKilled float64 // the leases that it had expired
}

// startFleet prepares the cluster and the proxies for the machines. The caller must call close.
func startFleet(ctx context.Context, h *target, v fleetVariant) (_ *fleet, err error) {
	if h.isEtcd() {
		v.kind, v.proxies = plainKind, 0
	}
	dir := filepath.Dir(h.dir)
	f := &fleet{fleetVariant: v, target: h, dir: dir}
	binary, err := buildClients(ctx, h.product, dir, fleetSource)
	if err != nil {
		return nil, err
	}
	endpoints := urlsOf(f.members())
	if f.operator, err = clientv3.New(clientv3.Config{Endpoints: endpoints, TLS: h.trust(), Logger: zap.NewNop()}); err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			f.close()
		}
	}()
	if _, err = f.operator.Put(ctx, fleetKey, "first"); err == nil && v.secure {
		err = h.addCertificateUser(ctx)
	}
	if err != nil {
		return nil, err
	}
	for range v.proxies {
		proxy, err := startProxy(ctx, h.product, dir, urlsOf(f.members())...)
		if err != nil {
			return nil, err
		}
		f.proxies = append(f.proxies, proxy)
		endpoints = urlsOf(f.proxies)
	}

	size := strconv.Itoa(h.o.machines)
	command := []string{binary, "-kind", v.kind, "-machines", size, "-endpoints", strings.Join(endpoints, ",")}
	if v.storm {
		command = append(command, "-together", size)
	}
	if h.secure != nil {
		command = append(command, "-cert", h.secure.certFile, "-key", h.secure.keyFile)
	}
	f.launch = func(first int) error {
		s, err := newMember(product{name: "machines"}, dir)
		if err != nil {
			return err
		}
		f.machines = append(f.machines, s)
		count := min(processMachines, h.o.machines-first)
		return s.launch(slices.Concat(command, []string{"-first", strconv.Itoa(first), "-count", strconv.Itoa(count)}))
	}
	return f, nil
}

// buildClients builds the program in source. That of a baseline gets its client unless it was given as a program.
func buildClients(ctx context.Context, p product, dir, source string) (binary string, _ error) {
	root, err := moduleRoot()
	if err != nil {
		return "", err
	}
	if p.source == "" {
		binary = filepath.Join(dir, filepath.Base(source))
		return binary, compile(ctx, binary, root, source)
	}
	binary, copied := filepath.Join(dir, filepath.Base(source)+"-"+p.name), filepath.Join(p.source, source)
	if err := errors.Join(os.RemoveAll(copied), os.CopyFS(copied, os.DirFS(filepath.Join(root, source)))); err != nil {
		return "", err
	}
	return binary, compile(ctx, binary, p.source, source)
}

// addCertificateUser enables authentication, with a user for the name in the certificate.
func (s *server) addCertificateUser(ctx context.Context) error {
	c, err := s.dial(ctx)
	if err != nil {
		return err
	}
	defer c.Close()
	_, userErr := c.UserAddWithOptions(ctx, certificateName, "", &clientv3.UserAddOptions{NoPassword: true})
	_, roleErr := c.RoleAdd(ctx, "machines")
	_, permissionErr := c.RoleGrantPermission(ctx, "machines", "/", "0", clientv3.PermissionType(clientv3.PermReadWrite))
	_, grantErr := c.UserGrantRole(ctx, certificateName, "machines")
	if err := errors.Join(userErr, roleErr, permissionErr, grantErr, s.addRoot(ctx)); err != nil {
		return err
	}
	_, err = c.AuthEnable(ctx)
	return err
}

// members returns those that are running.
func (f *fleet) members() []*server {
	return slices.DeleteFunc(f.target.members(), func(s *server) bool { return s == f.killed })
}

func urlsOf(servers []*server) (all []string) {
	for _, s := range servers {
		all = append(all, s.url(s.client))
	}
	return all
}

// awaitLine waits until all processes of machines have printed a line.
func (f *fleet) awaitLine(ctx context.Context, line string) error {
	for _, s := range f.machines {
		err := s.poll(ctx, 10*time.Millisecond, func() error {
			output, err := os.ReadFile(s.output())
			if err == nil && !strings.Contains(string(output), line+"\n") {
				err = fmt.Errorf("the machines have not printed %q", line)
			}
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

func (f *fleet) close() {
	f.operator.Close()
	for _, s := range slices.Concat(f.machines, f.proxies) {
		s.remove()
	}
}
