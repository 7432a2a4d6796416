package cli

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"strings"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/connect/apiclient"
	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/monitoring/health"
	"github.com/kvorum/kvorum/internal/system/datadir"
)

// Explain adds an exit code and, if there is a remedy, a hint to the error of a request. It returns a failure unchanged.
func (a *App) Explain(ctx context.Context, cfg clientv3.Config, err error) *exit.Failure {
	if f := asFailure(err); f != nil {
		return f
	}
	err = libraryError(err)
	f := &exit.Failure{Code: exit.Error, Err: err}
	s := status.Convert(err)
	own := isOwn(err)
	if own {
		f.Err = errors.New(s.Message()) // drop gRPC's prefix, as the client library does for etcd's errors
	}
	if ctx.Err() != nil {
		f.Code = exit.Interrupted
		return f
	}
	switch {
	case errors.Is(err, rpctypes.ErrPermissionDenied):
		f.Code = exit.Permission
		f.Hint = "Log in as another user with --user, or grant the permission to a role of this one."
		if cfg.Username != "" {
			f.Hint = fmt.Sprintf("User %q lacks the permission. Grant it, or log in as another user with --user.", cfg.Username)
		}
	case errors.Is(err, rpctypes.ErrUserEmpty):
		f.Code = exit.Permission
		f.Hint = "The server requires authentication: add --user NAME."
		if a.Hooks.LocalLogin != nil {
			f.Hint += "\nA new cluster has the user root, with the password in the file " + datadir.InitialRootPassword +
				" of its first member's data directory."
		}
		if cfg.Username != "" {
			f.Hint = fmt.Sprintf("The password of user %q is empty, so the client did not log in.", cfg.Username)
		}
	case errors.Is(err, rpctypes.ErrAuthFailed):
		f.Code = exit.Permission
		f.Hint = fmt.Sprintf("Check the name and password of user %q.", cfg.Username)
		if cfg.Password != "" && cfg.Password == os.Getenv("KVORUM_PASSWORD") {
			f.Hint += " The password is that of KVORUM_PASSWORD: unset it to be prompted, or correct it."
		}
	case errors.Is(err, rpctypes.ErrInvalidAuthToken), errors.Is(err, rpctypes.ErrAuthOldRevision):
		f.Code = exit.Permission
		f.Hint = "The token is invalid or has expired. Set another --auth-jwt-token, or log in with --user."
	case errors.Is(err, rpctypes.ErrRootUserNotExist):
		f.Hint = "Create it first: {{program}} user add root"
	case errors.Is(err, rpctypes.ErrUserNotFound):
		f.Hint = UserNotFoundHint
	case errors.Is(err, rpctypes.ErrRoleNotFound):
		f.Hint = "To list the roles that exist: {{program}} role list"
	case errors.Is(err, rpctypes.ErrPermissionNotGranted):
		f.Hint = "A permission can only be revoked for exactly the keys for which it was granted. To list them: {{program}} role get NAME"
	case errors.Is(err, rpctypes.ErrInvalidAuthMgmt):
		f.Hint = "While authentication is enabled, the user root and its role root cannot be removed. The end of a range must be greater than its key."
	case errors.Is(err, rpctypes.ErrNoSpace):
		f.Hint = a.spaceHint(ctx, cfg)
	case errors.Is(err, rpctypes.ErrCompacted):
		f.Hint = "That revision was deleted by a compaction. Use a later one; older data is only in backups.\n" +
			"To resume a watch without missing changes, read the keys again, and watch from the revision after that read."
		if oldest := a.oldestRevision(ctx, cfg); oldest > 0 {
			f.Hint += fmt.Sprintf("\nThe oldest possible revision is %d.", oldest)
		}
	case own && s.Code() == codes.OutOfRange: // a time before the history
		if oldest := a.oldestRevision(ctx, cfg); oldest > 0 {
			f.Hint = fmt.Sprintf("For the oldest state in the history, replace the time with this revision: %d\n%s", oldest, OlderStateHint)
		}
	case kvstore.Is(err, rpctypes.ErrTooManyRequests):
		f.Hint = "The server is overloaded: retry later. To see the busiest clients: kvorum top"
		if cfg.Username != "" {
			f.Hint = failedLoginsHint + "\nOtherwise the server is overloaded: retry later."
		}
	case errors.Is(err, rpctypes.ErrTooManyOps):
		f.Hint = "Split the transaction, or restart the servers with a larger --max-txn-ops."
	case errors.Is(err, rpctypes.ErrRequestTooLarge):
		f.Hint = "Store smaller values, or restart the servers with a larger --max-request-bytes."
	case errors.Is(err, rpctypes.ErrNoLeader), errors.Is(err, rpctypes.ErrTimeout):
		f.Hint = "The cluster has no quorum. To find the members that are down: {{program}} endpoint status --cluster -w table"
	case errors.Is(err, rpctypes.ErrUnhealthy):
		f.Hint = unhealthyHint
	case status.Code(err) == codes.Unimplemented && strings.Contains(err.Error(), "unexpected HTTP status code"):
		f.Hint = "This is not a client port. Members serve clients on port 2379 by default, and other members on port 2380."
	case errors.Is(err, rpctypes.ErrCorrupt):
		f.Hint = "If another cluster has replaced this one with \"follow promote\", write there. Otherwise the members have different data: {{program}} alarm list"
	case own && s.Code() == codes.PermissionDenied:
		f.Code = exit.Permission
	case own && s.Code() == codes.Unavailable: // a server has responded, with the reason
	case NoResponse(err):
		return a.ExplainNoResponse(ctx, cfg, f)
	}
	return f
}

// ExplainOpen is Explain for an error of Open.
func (a *App) ExplainOpen(ctx context.Context, cfg clientv3.Config, err error) *exit.Failure {
	f := a.Explain(ctx, cfg, err)
	f.Etcdctl = exit.BadConnection
	if f.Code == exit.Error {
		f.Code = exit.BadConnection
	}
	return f
}

// asFailure returns the failure for an error that determines its own exit code, or nil.
func asFailure(err error) *exit.Failure {
	if f, ok := errors.AsType[*exit.Failure](err); ok {
		return f
	}
	if rejected, ok := errors.AsType[*kvstore.Error](err); ok {
		return &exit.Failure{Code: exitOfStatus(rejected.Status), Err: err}
	}
	if response, ok := errors.AsType[*apiclient.Error](err); ok && response.Message == "" {
		return &exit.Failure{Code: exit.Error, Err: err, Hint: noAPIHint}
	}
	return nil
}

func exitOfStatus(httpStatus int) exit.Code {
	switch httpStatus {
	case http.StatusBadRequest:
		return exit.BadArgs
	case http.StatusNotFound:
		return exit.NotFound
	case http.StatusUnauthorized, http.StatusForbidden:
		return exit.Permission
	}
	return exit.Error
}

// libraryError returns the error of a plain gRPC call as etcd's client library would report it.
func libraryError(err error) error {
	_, unwrapped := err.(interface{ GRPCStatus() *status.Status })
	if unwrapped && status.Code(err) == codes.DeadlineExceeded && !isOwn(err) {
		return context.DeadlineExceeded
	}
	return rpctypes.Error(err)
}

// isOwn reports whether an error comes from a kvorum server and has no counterpart in etcd.
func isOwn(err error) bool { return strings.HasPrefix(status.Convert(err).Message(), "kvorum: ") }

const noAPIHint = "This command requires a kvorum server that was started without --console=off.\n" +
	"While etcd serves the cluster, as before the takeover in a swap, use: {{program}} status"

// UserNotFoundHint is the hint for a user that does not exist.
const UserNotFoundHint = "To list the users that exist: {{program}} user list"

// OlderStateHint says how to get keys back whose history was compacted.
const OlderStateHint = `An older state is only in backups, from which "kvorum restore-prefix --backup" restores it: ` +
	`see "Restore one prefix" in the manual (docs/guides/backup.md).`

const failedLoginsHint = "After failed logins of a user, its logins from the same address are delayed or rejected, " +
	"even with the correct password: stop the clients that use an old password, and retry."

const unhealthyHint = `Members can be changed only while enough of them are connected, and for at least five seconds. To see which one is down: kvorum doctor
Start it. If it is permanently lost, remove it before you add another one: {{program}} member remove NAME`

// oldestRevision returns the revision of the last compaction, or 0 if there was none or no server reports it.
func (a *App) oldestRevision(ctx context.Context, cfg clientv3.Config) int64 {
	ctx, cancel := context.WithTimeout(ctx, a.CommandTimeout)
	defer cancel()
	s, err := a.Open(ctx, cfg, Lazy)
	if err != nil {
		return 0
	}
	defer s.Close()
	cluster, _ := apiclient.Call[health.Cluster](ctx, s.API, apiclient.Request{Path: "cluster"})
	return cluster.Compacted
}

// NoResponse reports whether a request failed without a response from a server.
func NoResponse(err error) bool {
	if errors.Is(err, errRefused) || errors.Is(err, context.DeadlineExceeded) || errors.Is(err, clientv3.ErrNoAvailableEndpoints) {
		return true
	}
	code := status.Code(err)
	return code == codes.DeadlineExceeded || code == codes.Unavailable
}

// ExplainNoResponse probes each endpoint to find out why none has responded.
func (a *App) ExplainNoResponse(ctx context.Context, cfg clientv3.Config, f *exit.Failure) *exit.Failure {
	var hints []string
	reached, quorum := false, false
	interrupted := status.Code(f.Err) == codes.Unavailable // by the failure of one endpoint, not by a timeout
	for _, endpoint := range cfg.Endpoints {
		hint, open := Probe(ctx, endpoint, cfg.TLS, ProbeTimeout)
		var h Health
		if hint == "" && (cfg.Username != "" || interrupted) {
			limited, cancel := context.WithTimeout(ctx, ProbeTimeout)
			h, _ = ReadHealth(limited, endpoint, cfg.TLS, false) // zero if unknown
			cancel()
		}
		switch {
		case interrupted && h.HasQuorum():
			hint = endpoint + " is healthy, so the command may succeed if you repeat it."
		case hint == "":
			hint, quorum = a.silenceHint(endpoint, cfg.Username != "", h), quorum || h.HasQuorum()
		}
		reached = reached || open
		hints = append(hints, hint)
	}
	if !reached {
		f.Code = exit.BadConnection
	}
	if quorum { // otherwise the missing quorum explains the failed login
		hints = append(hints, failedLoginsHint)
	}
	f.Hint = strings.Join(hints, "\n")
	return f
}

// silenceHint explains an endpoint that accepts connections but has not responded. With a login, it is unknown which
// timeout has expired.
func (a *App) silenceHint(endpoint string, logsIn bool, h Health) string {
	if logsIn && h.LacksQuorum() {
		return endpoint + " has no leader or reaches no quorum. Logging in with a password requires a quorum; " +
			"a client certificate (kvorum cert client USER) does not."
	}
	if logsIn {
		return fmt.Sprintf("%s accepts connections but did not respond in time. Logging in with a password requires a quorum; "+
			"a client certificate (kvorum cert client USER) does not. If the server is only slow, raise --dial-timeout (%v) "+
			"and --command-timeout (%v).", endpoint, a.DialTimeout, a.CommandTimeout)
	}
	return fmt.Sprintf("%s accepts connections but did not respond within %v. It may be overloaded or without a leader: "+
		"try {{program}} endpoint status, or a longer --command-timeout.", endpoint, a.CommandTimeout)
}

// ReasonOf returns the error of a rejected watch as other requests return it. The server
// sends it as text.
func ReasonOf(rejected error) error {
	if rejected == nil {
		return nil
	}
	reason := kvstore.ParseCancelReason(rejected.Error())
	if known := rpctypes.Error(errors.New(reason.Message())); errors.As(known, new(rpctypes.EtcdError)) {
		return known
	}
	if reason.Code() == codes.PermissionDenied {
		return reason.Err()
	}
	return rejected
}
