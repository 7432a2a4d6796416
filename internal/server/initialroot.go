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
	"github.com/kvorum/kvorum/internal/system/readonce"
	"github.com/kvorum/kvorum/internal/system/textfile"
	"github.com/kvorum/kvorum/internal/transport/rpc"
)

// requireAuth implements --initial-root-password-file. It runs before any client is served, and returns nil only if
// the setting is not in use or authentication is enabled. It gives up when ctx ends, or when the member has failed.
//
// Each step can be repeated, so several members may do this at once, and a crash in between does no harm.
func (s *Server) requireAuth(ctx, failed context.Context) error {
	enabled := func() bool { return s.member.View().Users().Enabled() }
	if s.Settings.InitialRootPasswordFile == "" || s.Settings.Witness || enabled() {
		return nil
	}
	password, err := initialRootPassword(s.Settings)
	if err != nil {
		return err
	}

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
		if err == nil && !enabled() {
			if err = enableAuth(attempt, pb.NewAuthClient(conn), password); err == nil {
				s.log.Info("enabled authentication, because --initial-root-password-file is set")
			}
		}
		cancel()
		if enabled() {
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
