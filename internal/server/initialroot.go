package server

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"
	"unicode/utf8"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/bootstrap"
	"github.com/kvorum/kvorum/internal/server/startup"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/system/readonce"
	"github.com/kvorum/kvorum/internal/system/textfile"
	"github.com/kvorum/kvorum/internal/transport/rpc"
)

// generatesPassword reports whether a member that bootstraps a cluster from nothing has to generate the password of root.
// A standby copies the users of its source instead.
func generatesPassword(s *config.Server) bool {
	return s.Host != "" && !s.OpenAccess && s.InitialRootPasswordFile == "" && len(s.Follow.Endpoints) == 0
}

var errPasswordNotShared = errors.New("a new cluster with --host has authentication, so its initial members need the same " +
	"password for root: give each of them --initial-root-password-file, or --open-access to let anyone read and write")

// checkInitialPassword returns an error if several initial members would each generate a password. start may be nil.
func checkInitialPassword(s *config.Server, start *bootstrap.Start) error {
	several := len(s.InitialCluster) > 1 || s.Discovery.Token != "" || s.Discovery.SRV != ""
	if start != nil && start.Action == startup.Bootstrap && several && generatesPassword(s) {
		return errPasswordNotShared
	}
	return nil
}

// preparePassword generates the password of root if it is needed. It is called for a member without data, before that
// has a log. genesis is zero unless the member bootstraps the cluster.
func (s *Server) preparePassword(genesis state.Genesis) error {
	if len(genesis.Members) == 0 || !generatesPassword(s.Settings) {
		return s.dir.DiscardPassword()
	}
	return prefixed("store the password of root", s.dir.GeneratePassword())
}

// requireAuth enables authentication with the generated password, or with that of --initial-root-password-file. It runs
// before any client is served, and returns nil only if there is no such password or authentication is enabled. It gives
// up when ctx ends, or when the member has failed.
func (s *Server) requireAuth(ctx, failed context.Context) error {
	if file := s.dir.PendingPasswordFile(); file != "" {
		password, err := readRootPassword(file)
		if err == nil {
			err = s.enableAuthWith(ctx, failed, password)
		}
		if err == nil {
			err = s.dir.ConfirmPassword()
		}
		if err == nil {
			s.log.Info("generated a password for the user root, because this is a new cluster with --host; commands that "+
				"can read the data directory need none", "password-file", s.dir.InitialPasswordFile())
		}
		return err
	}
	if s.Settings.InitialRootPasswordFile == "" || s.Settings.Witness || s.authEnabled() {
		return nil
	}
	password, err := initialRootPassword(s.Settings)
	if err != nil {
		return err
	}
	return s.enableAuthWith(ctx, failed, password)
}

func (s *Server) authEnabled() bool { return s.member.View().Users().Enabled() }

// enableAuthWith retries until authentication is enabled. Each step can be repeated, so several members may do this at
// once, and a crash in between does no harm.
func (s *Server) enableAuthWith(ctx, failed context.Context, password string) error {
	// The requests take the same path as a client's, through a server that only this process can reach.
	private, pipe := rpc.New(rpc.Options{}), rpc.NewPipe()
	s.api.Register(private)
	var serving sync.WaitGroup
	serving.Go(func() { _ = private.Serve(pipe) }) // a failure shows in the calls
	defer serving.Wait()
	defer private.Stop()
	conn, err := pipe.Connect()
	if err != nil {
		return err
	}
	defer conn.Close()

	for {
		attempt, cancel := context.WithTimeout(ctx, requestTimeout(s.Settings))
		err := s.member.Barrier(attempt) // a new member does not know the users yet
		if err == nil && !s.authEnabled() {
			if err = enableAuth(attempt, pb.NewAuthClient(conn), password); err == nil {
				s.log.Info("enabled authentication")
			}
		}
		cancel()
		if s.authEnabled() {
			return nil
		}
		s.log.Warn("clients are not served until authentication is enabled", "error", err)
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-failed.Done():
			return context.Cause(failed)
		case <-time.After(s.Settings.ElectionTimeout):
		}
	}
}

func initialRootPassword(s *config.Server) (string, error) {
	if len(s.Follow.Endpoints) > 0 {
		return "", errors.New("--initial-root-password-file cannot be used with --follow, which copies the users")
	}
	password, err := readRootPassword(s.InitialRootPasswordFile)
	return password, prefixed("--initial-root-password-file", err)
}

// readRootPassword returns the only line of a file.
func readRootPassword(name string) (string, error) {
	const bytesMax = 72 // bcrypt's limit on the length of a password
	data, err := readonce.File(name)
	if err != nil {
		return "", err
	}
	password := strings.TrimRight(string(textfile.Decode(data)), "\r\n")
	damaged := !utf8.Valid(data) && strings.ContainsRune(password, utf8.RuneError)
	if password == "" || len(password) > bytesMax || strings.ContainsAny(password, "\x00\r\n") || damaged {
		return "", fmt.Errorf("%s must contain one line of 1 to %d bytes in UTF-8", name, bytesMax)
	}
	return password, nil
}

func enableAuth(ctx context.Context, auth pb.AuthClient, password string) error {
	const root = "root"
	_, err := auth.UserAdd(ctx, &pb.AuthUserAddRequest{Name: root, Password: password})
	if err != nil && !strings.Contains(err.Error(), fault.UserExists.Text) {
		return err
	}
	if _, err := auth.UserGrantRole(ctx, &pb.AuthUserGrantRoleRequest{User: root, Role: root}); err != nil {
		return err
	}
	_, err = auth.AuthEnable(ctx, &pb.AuthEnableRequest{})
	return err
}
