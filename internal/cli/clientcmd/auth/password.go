package auth

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"

	"github.com/spf13/cobra"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/cli/tty"
	"github.com/kvorum/kvorum/internal/connect/apiclient"
	"github.com/kvorum/kvorum/internal/system/textfile"
)

// newPassword reads the new password of a user: from a prompt, twice, or with
// interactive set to false from the first line of standard input.
func newPassword(a *cli.App, cmd *cobra.Command, user string, interactive bool) (string, error) {
	if !interactive {
		password, err := tty.UntilInterrupted(cmd, func() (string, error) { return tty.ReadLine(cmd.InOrStdin()) })
		password = string(textfile.Decode([]byte(password)))
		if err == nil && password == "" && a.Called != cli.Etcdctl {
			err = exit.BadArgsf("empty password")
		}
		return password, err
	}
	password, err := tty.ReadPassword(cmd, fmt.Sprintf("Password of %s: ", user))
	if err != nil {
		return "", err
	}
	if password == "" {
		return "", exit.BadArgsf("empty password")
	}
	again, err := tty.ReadPassword(cmd, fmt.Sprintf("Type password of %s again for confirmation: ", user))
	if err != nil {
		return "", err
	}
	if again != password {
		f := &exit.Failure{Code: exit.BadArgs, Err: errors.New("given passwords are different")}
		if again == "" {
			f.Hint = "To pass a password on standard input, once, add --interactive=false."
		}
		return "", f
	}
	return password, nil
}

// changePassword sets the password of a user. etcd's API reserves that for root, so other users change their own
// through the HTTP API.
func changePassword(a *cli.App, cmd *cobra.Command, user, password string) error {
	if err := a.NoTable(); err != nil {
		return err
	}
	return a.Connect(cmd, func(ctx context.Context, s *cli.Session) error {
		q := &pb.AuthUserChangePasswordRequest{Name: user, Password: password}
		r, err := pb.NewAuthClient(s.ActiveConnection()).UserChangePassword(ctx, q)
		err = clientv3.ContextError(ctx, err)
		own := s.Config.Username == user && s.Config.Password != ""
		if cli.IsDenial(err) && own && a.Called != cli.Etcdctl {
			r, err = &pb.AuthUserChangePasswordResponse{Header: &pb.ResponseHeader{}}, changeOwnPassword(ctx, s, password, err)
		}
		if err != nil {
			return err
		}
		return a.Print(cmd, changeOutput(r, "Password updated"))
	})
}

// changeOwnPassword changes the password with which a session has logged in. It returns denial if the server lacks
// the route.
func changeOwnPassword(ctx context.Context, s *cli.Session, password string, denial error) error {
	body, err := json.Marshal(apiclient.PasswordChange{Password: s.Config.Password, NewPassword: password})
	if err != nil {
		return err
	}
	r, err := s.API.Do(ctx, apiclient.Request{Method: http.MethodPost, Path: "password", Body: body})
	if r.Status == http.StatusNotFound {
		return denial
	}
	return err
}
