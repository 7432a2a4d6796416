package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/kvorum/kvorum/internal/testenv/port"
)

func (p product) isJetStream() bool {
	return p.column == syncedJetStreamColumn || p.column == defaultJetStreamColumn
}

func natsModule(root string) string { return filepath.Join(root, "test", "bench", "nats") }

// buildNATS builds the server in the version that its module requires.
func buildNATS(ctx context.Context, o options) (binary string, _ error) {
	root, err := moduleRoot()
	if err != nil {
		return "", err
	}
	binary = filepath.Join(o.programs, "nats-server")
	return binary, compile(ctx, binary, natsModule(root), "github.com/nats-io/nats-server/v2")
}

// newJetStream is newServer for NATS JetStream. Each stream elects its own leader, so it returns any member.
func newJetStream(ctx context.Context, p product, dir string, members int) (_ *server, err error) {
	var all []*server
	defer func() {
		if err != nil {
			for _, s := range all {
				s.remove()
			}
		}
	}()
	var routes []string
	for range members {
		s, err := newMember(p, dir)
		if err != nil {
			return nil, err
		}
		all, routes = append(all, s), append(routes, `"nats://`+s.peer+`"`)
	}
	monitors := make([]server, members)
	for i, s := range all {
		if monitors[i].client, err = port.Find(); err != nil {
			return nil, err
		}
		if err := s.startJetStream(monitors[i].client, routes); err != nil {
			return nil, err
		}
	}

	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	for i, s := range all {
		if err := s.poll(ctx, 100*time.Millisecond, func() error { return s.checkJetStream(ctx, &monitors[i], members) }); err != nil {
			return nil, err
		}
	}
	all[0].others = all[1:]
	return all[0], nil
}

func (s *server) startJetStream(monitor string, routes []string) error {
	storage := fmt.Sprintf("store_dir: %q", s.data())
	if s.column == syncedJetStreamColumn {
		storage += ", sync_interval: always"
	}
	settings := fmt.Appendf(nil, "server_name: %q\nlisten: %q\nhttp: %q\njetstream { %s }\ncluster { name: bench, listen: %q, routes: [%s] }\n",
		strings.ReplaceAll(s.member(), " ", "-"), s.client, monitor, storage, s.peer, strings.Join(routes, ", "))
	file := filepath.Join(s.dir, "nats.conf")
	if err := os.WriteFile(file, settings, 0o600); err != nil {
		return err
	}
	return s.launch([]string{s.binary, "-c", file})
}

// checkJetStream returns an error unless a member can place a stream on all members. It also sets the member's version.
func (s *server) checkJetStream(ctx context.Context, monitor *server, members int) error {
	var status struct {
		Version   string
		JetStream struct {
			Meta struct {
				Leader      string
				ClusterSize int `json:"cluster_size"`
			}
		}
	}
	_, healthErr := monitor.get(ctx, "/healthz")
	text, err := monitor.get(ctx, "/varz")
	if err := errors.Join(healthErr, err, json.Unmarshal(text, &status)); err != nil {
		return err
	}
	if meta := status.JetStream.Meta; meta.Leader == "" || meta.ClusterSize < members {
		return fmt.Errorf("its cluster is %+v", meta)
	}
	s.version = status.Version
	return nil
}
