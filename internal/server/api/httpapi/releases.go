package httpapi

import (
	"cmp"
	"context"
	"math"
	"net/http"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/connect/permission"
	"github.com/kvorum/kvorum/internal/feature/release"
	"github.com/kvorum/kvorum/internal/feature/release/machines"
	"github.com/kvorum/kvorum/internal/feature/release/publisher"
	"github.com/kvorum/kvorum/internal/feature/route"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// releases serves the releases of folders. It reads and writes them through the caller's store, as the commands do.
type releases struct {
	api   *API
	slots *semaphore.Weighted // limits the requests that hold releases in memory
}

func (a *API) releaseRoutes() []memberRoute {
	s := releases{a, semaphore.NewWeighted(2)}
	folder := route.Text("prefix", "The folder, which ends with a slash.").Required()
	needs := func(access string) func(*route.Request) []permission.Grant {
		return func(r *route.Request) []permission.Grant {
			prefix := r.Params.Get("prefix")
			return []permission.Grant{
				{Permission: access, Subject: release.Subject(prefix)}, {Permission: access, Subject: permission.PrefixSubject(prefix)},
			}
		}
	}
	needsForStages := func(access string) func(*route.Request) []permission.Grant {
		return func(r *route.Request) []permission.Grant {
			all := needs(access)(r)
			if hasStages(r) {
				all = append(all, permission.Grant{Permission: permission.Read, Subject: machines.Subject(r.Params.Get("prefix"))})
			}
			return all
		}
	}
	stages := route.Text("stages",
		"Such as 1:manual,100%, or none. Default: the folder's own. The member runs them after it has responded.")
	tolerate := route.Text("tolerate", "How many selected machines may leave or fall silent after the first stage, such as 2 or 5%.")
	edit := &route.Body{Type: Edit{}, BytesMax: bodyBytesMax, TooLarge: errBodyTooLarge}
	return []memberRoute{
		{
			Route: route.Route{
				Pattern: "GET /api/v1/releases/folders", Name: "listReleaseFolders", Summary: "List the folders with releases",
				Parameters: []route.Parameter{route.Text("prefix", "Only folders that begin with this prefix.")},
			},
			handler: handle(s.listFolders), right: anyUser, browses: true, subject: aboutPrefix,
		},
		{
			Route: route.Route{
				Pattern: "GET /api/v1/releases/owner", Name: "getReleaseOwner", Summary: "Find the folder whose releases contain a key",
				Parameters: []route.Parameter{
					route.Text("key", "A key that the caller may write.").Required(),
					route.Boolean("machines", "If no machine follows that folder, return one that machines follow, even without releases."),
				},
				Permission: "write KEY",
			},
			handler: handle(s.owner), right: anyUser, browses: true, subject: aboutKey,
		},
		{
			Route: route.Route{
				Pattern: "POST /api/v1/releases/edit", Name: "releaseEdit", Summary: "Change keys with a release",
				Parameters: []route.Parameter{
					folder, stages, tolerate,
					route.Boolean("validate", "Reject a .json, .yaml or .toml value that does not parse. Default: true."),
					route.Integer("repeat", "Ignore the body, and repeat this interrupted release, by default with its stages."),
				},
				Needs: needsForStages(permission.ReadWrite), Body: edit,
				Statuses: map[int]string{
					200: "The new release.",
					409: "A rollout is running, the key has changed, a stage has no machine, or the changes have failed in a rollout and stages is missing.",
					429: "The member runs too many rollouts.",
				},
			},
			handler: withFolder(s, s.edit), right: anyUser, subject: aboutPrefix,
		},
		{
			Route: route.Route{
				Pattern: "POST /api/v1/releases/forecast", Name: "forecastRelease", Reads: true,
				Summary:    "Find the machines of each stage of an edit, or a rollout in which it has failed",
				Parameters: []route.Parameter{folder, route.Text("stages", "As for an edit.")},
				Needs:      needsForStages(permission.Read), Body: edit, Consistency: route.Linearizable,
			},
			handler: withFolder(s, s.forecast), right: anyUser, subject: aboutPrefix,
		},
		{
			Route: route.Route{
				Pattern: "PUT /api/v1/releases/stages", Name: "setFolderStages", Summary: "Set or remove a folder's own stages",
				Parameters: []route.Parameter{
					folder, route.Text("stages", "Such as 1:manual,100%. The value none removes them.").Required(), tolerate,
				},
				Needs: func(r *route.Request) []permission.Grant {
					return []permission.Grant{{Permission: permission.ReadWrite, Subject: release.Subject(r.Params.Get("prefix"))}}
				},
			},
			handler: withFolder(s, setStages), right: anyUser, subject: aboutPrefix,
		},
		{
			Route: route.Route{
				Pattern: "GET /api/v1/releases", Name: "listReleases", Summary: "List a folder's releases and its running rollout",
				Parameters: []route.Parameter{folder}, Needs: needs(permission.Read), Consistency: route.Linearizable,
			},
			handler: withFolder(s, s.list), right: anyUser, subject: aboutPrefix,
		},
		{
			Route: route.Route{
				Pattern: "GET /api/v1/releases/diff", Name: "compareReleases", Summary: "Compare two releases",
				Parameters: []route.Parameter{
					folder, route.Integer("from", "A release, or 0 for an empty folder. Default: the folder as it is."),
					route.Integer("to", "As for from."),
				},
				Needs: needs(permission.Read), Statuses: map[int]string{200: "The differences.", 404: "There is no such release."},
				Consistency: route.Linearizable,
			},
			handler: withFolder(s, compareReleases), right: anyUser, subject: aboutPrefix,
		},
		{
			Route: route.Route{
				Pattern: "POST /api/v1/releases/rollback", Name: "rollBackRelease", Summary: "Publish an earlier release again",
				Parameters: []route.Parameter{
					folder, route.Integer("to", "The release to restore. Default: the previous one. It is required after drift, and after a rollback."),
					route.Integer("current", "Proceed only if this is the current release."),
					route.Text("message", "The reason."),
				},
				Needs:    needs(permission.ReadWrite),
				Statuses: map[int]string{200: "The new release.", 409: "A rollout is running, the folder has changed, or the parameter to is required."},
			},
			handler: withFolder(s, s.rollBack), right: anyUser, subject: aboutPrefix,
		},
		{
			Route: route.Route{
				Pattern: "POST /api/v1/releases/abort", Name: "abortRollout", Summary: "Withdraw the candidate of the running rollout",
				Parameters: []route.Parameter{folder, route.Integer("release", "Proceed only if this release is being rolled out.")},
				Needs:      needs(permission.ReadWrite),
				Statuses:   map[int]string{200: "The withdrawn release.", 409: "No such rollout is running."},
			},
			handler: withFolder(s, s.abort), right: anyUser, subject: aboutPrefix,
		},
		{
			Route: route.Route{
				Pattern: "POST /api/v1/releases/approve", Name: "approveStage", Summary: "Let the running rollout pass its manual stage",
				Parameters: []route.Parameter{
					folder, route.Integer("release", "Proceed only if this release is being rolled out."),
					route.Integer("stage", "Proceed only if the rollout is in this stage."),
				},
				Needs:    needs(permission.ReadWrite),
				Statuses: map[int]string{200: "The approved stage.", 409: "No such stage is waiting for approval."},
			},
			handler: withFolder(s, s.approve), right: anyUser, subject: aboutPrefix,
		},
	}
}

// withFolder returns a handler that passes the folder of a request to serve.
func withFolder[T any](s releases, serve func(*request, publisher.Folder) (T, error)) handler {
	return handle(func(r *request) (none T, err error) {
		if err := s.slots.Acquire(r.ctx, 1); err != nil {
			return none, err
		}
		defer s.slots.Release(1)
		store := kvstore.NewStore(&meteredConn{ClientConnInterface: r.Store.Conn}, grpc.MaxCallRecvMsgSize(sourceBytesMax))
		return serve(r, publisher.Folder{Store: store, Prefix: r.Params.Get("prefix"), Timeout: 7 * time.Second})
	})
}

// meteredConn fails once it has received sourceBytesMax.
type meteredConn struct {
	grpc.ClientConnInterface
	received atomic.Int64
}

func (c *meteredConn) Invoke(ctx context.Context, method string, in, out any, o ...grpc.CallOption) error {
	err := c.ClientConnInterface.Invoke(ctx, method, in, out, o...)
	if m, ok := out.(proto.Message); ok && c.received.Add(int64(proto.Size(m))) > sourceBytesMax {
		return errTooManyKeys
	}
	return err
}

func (s releases) list(r *request, f publisher.Folder) (o publisher.Overview, err error) {
	if o.List, err = f.List(r.Context()); err != nil {
		return o, err
	}
	if o.Stages, err = f.Stages(r.Context()); err != nil {
		return o, err
	}
	o.Reach, err = state.Newest(s.api.backend.View(), func(v *state.View) (publisher.Reach, error) {
		return folderIn(v, f.Prefix).Reach(r.Context())
	})
	if err != nil {
		return o, err
	}
	if o.Rollout, err = f.Rollout(r.Context()); kvstore.Denied(err) {
		o.Rollout, err = nil, nil
	}
	return o, err
}

func compareReleases(r *request, f publisher.Folder) (*publisher.Comparison, error) {
	from, errFrom := r.Int("from", publisher.Live, 0, math.MaxInt64)
	to, errTo := r.Int("to", publisher.Live, 0, math.MaxInt64)
	if err := cmp.Or(errFrom, errTo); err != nil {
		return nil, err
	}
	all, err := f.Diff(r.Context(), from, to)
	if err != nil {
		return nil, err
	}
	optional := func(value []byte) *[]byte {
		if value == nil {
			return nil
		}
		return &value
	}
	c, size := &publisher.Comparison{Keys: len(all), Changes: []publisher.Change{}}, 0
	for _, d := range all {
		if len(c.Changes) == reviewMax || size >= pageBytesMax {
			break
		}
		c.Changes = append(c.Changes, publisher.Change{Name: []byte(d.Name), From: optional(d.From), To: optional(d.To)})
		size += len(d.Name) + len(d.From) + len(d.To)
	}
	return c, nil
}

func (s releases) rollBack(r *request, f publisher.Folder) (none publisher.Result, err error) {
	to, errTo := r.Int("to", 0, 1, math.MaxInt64)
	expected, errCurrent := r.Int("current", 0, 1, math.MaxInt64)
	user, errUser := s.user(r)
	if err := cmp.Or(errTo, errCurrent, errUser); err != nil {
		return none, err
	}
	p, err := f.PlanRollback(r.Context(), to)
	if err != nil {
		return none, err
	}
	h, err := f.List(r.Context())
	if err != nil {
		return none, err
	}
	if expected != 0 && h.Current != expected {
		return none, kvstore.Errorf(http.StatusConflict, "the current release is now %d, so nothing was changed", h.Current)
	}
	p.Author, p.Message = user, cmp.Or(r.Params.Get("message"), p.Message)
	if err := publisher.CheckMessage(p.Message); err != nil {
		return none, err
	}
	f.Store = r.Store // The plan has shown that the folder fits, and the limit must not interrupt the write.
	return f.Publish(r.Context(), p)
}

func (s releases) approve(r *request, f publisher.Folder) (publisher.Approved, error) {
	number, errRelease := r.Int("release", 0, 1, math.MaxInt64)
	stage, errStage := r.Int("stage", 0, 1, math.MaxInt32)
	user, errUser := s.user(r)
	if err := cmp.Or(errRelease, errStage, errUser); err != nil {
		return publisher.Approved{}, err
	}
	return f.Approve(r.Context(), user, publisher.Approved{Release: number, Stage: int(stage)})
}

func (s releases) abort(r *request, f publisher.Folder) (w publisher.Withdrawal, err error) {
	number, errRelease := r.Int("release", 0, 1, math.MaxInt64)
	user, errUser := s.user(r)
	if err = cmp.Or(errRelease, errUser); err == nil {
		w.Release, err = f.Abort(r.Context(), user, number)
	}
	return w, err
}

func (s releases) user(r *request) (string, error) {
	p, err := s.api.gate.Auth.HTTPPrincipal(r.Request.Request, s.api.backend.View())
	return p.User, err
}
