package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"time"

	"github.com/kvorum/kvorum/internal/testenv/port"
)

const (
	zooKeeperName = "ZooKeeper"
	zooKeeperJar  = "/usr/share/java/zookeeper.jar" // of Debian's package
)

var versionNumber = regexp.MustCompile(`\d+\.\d+\.\d+`)

func (p product) isZooKeeper() bool { return p.column == zooKeeperColumn }

// newZooKeeper is newServer for ZooKeeper. The binary of p is its JAR file.
func newZooKeeper(ctx context.Context, p product, dir string, members int) (lead *server, err error) {
	if _, err := os.Stat(p.binary); err != nil {
		return nil, fmt.Errorf(`%w: install the package zookeeper, or leave it out with --zookeeper ""`, err)
	}
	var all []*server
	defer func() {
		if err != nil {
			for _, s := range all {
				s.remove()
			}
		}
	}()
	settings := "tickTime=2000\ninitLimit=10\nsyncLimit=5\nmaxClientCnxns=0\nadmin.enableServer=false\n"
	for i := range members {
		s, err := newMember(p, dir)
		if err != nil {
			return nil, err
		}
		s.number, all = i+1, append(all, s)
		election, err := port.Find()
		if err != nil {
			return nil, err
		}
		_, election, _ = net.SplitHostPort(election)
		settings += fmt.Sprintf("server.%d=%s:%s;%s\n", s.number, s.peer, election, s.client)
	}
	for _, s := range all {
		if err := s.startZooKeeper(settings); err != nil {
			return nil, err
		}
	}

	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	for _, s := range all {
		err := s.poll(ctx, 200*time.Millisecond, func() error {
			leads, err := s.zooKeeperLeads()
			if leads {
				lead = s
			}
			return err
		})
		if err != nil {
			return nil, err
		}
	}
	if lead == nil {
		return nil, errors.New("the leader of ZooKeeper has changed during its start")
	}
	lead.others = slices.DeleteFunc(all, func(s *server) bool { return s == lead })
	return lead, nil
}

func (s *server) startZooKeeper(settings string) error {
	file := filepath.Join(s.dir, "zoo.cfg")
	err := errors.Join(
		os.Mkdir(s.data(), 0o700),
		os.WriteFile(filepath.Join(s.data(), "myid"), fmt.Append(nil, s.number), 0o600),
		os.WriteFile(file, fmt.Appendf(nil, "%sdataDir=%s\n", settings, s.data()), 0o600))
	if err != nil {
		return err
	}
	return s.launch([]string{"java", "-Xmx1g", "-cp", s.binary, "org.apache.zookeeper.server.quorum.QuorumPeerMain", file})
}

// zooKeeperLeads reports whether a member is the leader. It returns an error unless the member serves clients. It also
// sets the member's version.
func (s *server) zooKeeperLeads() (bool, error) {
	c, err := net.Dial("tcp", s.client)
	if err != nil {
		return false, err
	}
	defer c.Close()
	_ = c.SetDeadline(time.Now().Add(2 * time.Second))
	_, _ = io.WriteString(c, "srvr") // a failure shows in the response
	status, _ := io.ReadAll(c)
	if !bytes.Contains(status, []byte("Mode: ")) {
		return false, fmt.Errorf("its status is %q", status)
	}
	s.version = string(versionNumber.Find(status))
	return bytes.Contains(status, []byte("Mode: leader")), nil
}
