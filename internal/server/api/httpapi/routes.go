package httpapi

import (
	"cmp"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/connect/apiclient"
	"github.com/kvorum/kvorum/internal/feature/release/plan"
	"github.com/kvorum/kvorum/internal/feature/route"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/system/certificate"
)

// A memberRoute is a row of the router, with what the gate has to know. Routes sets Serve, Returns and Tag.
type memberRoute struct {
	route.Route
	handler handler

	// right is what every caller needs; the handler checks the permissions on keys. It is zero only if the route is
	// public.
	right  right
	public bool

	// browses is set if the handler reads keys from this member's own state. See checkFreshness.
	browses bool

	// subject returns the request of etcd's API that concerns the same keys or user. The gate admits, meters and
	// records the route like that request. If subject is nil, that is a request for the member's status.
	subject func(*request) proto.Message
}

// handler is a function that serves a route, and a value of the type that it returns.
type handler struct {
	serve   func(*request) (any, error)
	returns any
}

func handle[T any](serve func(*request) (T, error)) handler {
	var zero T
	return handler{func(r *request) (any, error) { return serve(r) }, zero}
}

// A right is a check of the caller, and its name in the OpenAPI description.
type right struct {
	check func(state.Access) error
	name  string
}

// The rights that routes require.
var (
	anyUser  = right{state.Access.User, route.AnyUser}
	operator = right{state.Access.Hash, "role system:monitor or system:backup"}
	backups  = right{state.Access.Backup, "role system:backup"}
	root     = right{state.Access.Root, "role root"}
)

func aboutKey(r *request) proto.Message {
	return &pb.RangeRequest{Key: []byte(r.Params.Get("key")), Serializable: true}
}

func aboutPrefix(r *request) proto.Message {
	span, _ := state.Span{End: []byte{0}}.Below(r.Params.Get("prefix"))
	return &pb.RangeRequest{Key: span.Key, RangeEnd: span.End, Serializable: true}
}

func aboutUser(r *request) proto.Message { return &pb.AuthUserGetRequest{Name: r.Params.Get("user")} }

// Routes returns the routes that only a member can serve.
func (a *API) Routes() (all []route.Route) {
	add := func(tag string, rows []memberRoute) {
		for _, row := range rows {
			if row.public == (row.right.check != nil) {
				panic("httpapi: " + row.Pattern + " must either require a right or be public")
			}
			r := row.Route
			r.Serve, r.Returns, r.Tag = a.serve(row), row.handler.returns, tag
			r.Permission = cmp.Or(r.Permission, row.right.name, route.NoLogin)
			if row.browses {
				r.Consistency, r.RequestHeaders = route.Linearizable, append(r.RequestHeaders, allowsStale)
			}
			if row.showsData() {
				r.Headers = append(r.Headers, staleHeader)
				r.Consistency = cmp.Or(r.Consistency, route.Local)
			}
			if r.Body == nil {
				r.Body = &route.Body{} // released versions ignore any body, so it must not supply parameters
			}
			all = append(all, r)
		}
	}
	add("keys", browser{a.member}.keyRoutes())
	add("keys", browser{a.member}.documentRoutes())
	add("keys", leases{a.member}.leaseRoutes())
	add("releases", a.releaseRoutes())
	add("cluster", a.monitor.statusRoutes())
	add("cluster", quotas{a.member}.quotaRoutes())
	add("cluster", a.maintenanceRoutes())
	add("session", sessions{a.member, a.monitor}.sessionRoutes())
	return all
}

func (b browser) keyRoutes() []memberRoute {
	var (
		prefix   = route.Text("prefix", "Key prefix.")
		offset   = route.Integer("offset", "Entries to skip.")
		around   = route.Text("around", "Return the page with this key.")
		after    = route.Text("after", "The next field of the previous page.")
		limit    = route.Integer("limit", "Entries in the response, at most 1000.")
		revision = route.Integer("revision", "Revision to read; defaults to the latest.")
		hide     = route.Boolean("hide_internal", "Omit the keys below "+plan.InternalPrefix+", unless the prefix is there.")
		full     = route.Boolean("full", "Do not truncate values at 64 KiB.")
	)
	return []memberRoute{
		{
			Route: route.Route{
				Pattern: "GET /api/v1/ls", Name: "ls", Summary: "List one level of keys and folders",
				Parameters: []route.Parameter{prefix, offset, around, limit, revision, hide},
			},
			handler: handle(b.ls), right: anyUser, browses: true, subject: aboutPrefix,
		},
		{
			Route: route.Route{
				Pattern: "GET /api/v1/keys", Name: "listKeys", Summary: "List all keys below a prefix",
				Parameters: []route.Parameter{
					prefix, offset, around, limit, route.Integer("preview", "Bytes of each value, at most 4096."), revision, hide,
				},
			},
			handler: handle(b.listKeys), right: anyUser, browses: true, subject: aboutPrefix,
		},
		{
			Route: route.Route{
				Pattern: "GET /api/v1/search", Name: "search", Summary: "Search names and values",
				Parameters: []route.Parameter{
					prefix, route.Text("text", "Text to find.").Required(), route.Boolean("ignore_case", "Match letters in any case."),
					after, limit, revision, hide,
				},
			},
			handler: handle(b.search), right: anyUser, browses: true, subject: aboutPrefix,
		},
		{
			Route: route.Route{
				Pattern: "GET /api/v1/history", Name: "history", Summary: "List the versions of a key",
				Permission: "read KEY",
				Parameters: []route.Parameter{
					route.Text("key", "The key.").Required(), route.Integer("before", "Only versions before this revision."),
					limit, full,
				},
			},
			handler: handle(b.history), right: anyUser, browses: true, subject: aboutKey,
		},
		{
			Route: route.Route{
				Pattern: "GET /api/v1/deleted", Name: "deleted", Summary: "List deleted keys",
				Parameters: []route.Parameter{prefix, route.Text("text", "Part of the key, in any case."), offset, limit, revision, hide},
			},
			handler: handle(b.deleted), right: anyUser, browses: true, subject: aboutPrefix,
		},
		{
			Route: route.Route{
				Pattern: "GET /api/v1/diff", Name: "diff", Summary: "List the keys that differ between two revisions",
				Parameters: []route.Parameter{
					prefix, route.Integer("from", "Older revision.").Required(), route.Integer("to", "Defaults to the latest."),
					after, limit, full,
				},
			},
			handler: handle(b.diff), right: anyUser, browses: true, subject: aboutPrefix,
		},
		{
			Route: route.Route{
				Pattern: "GET /api/v1/rare", Name: "rare", Summary: "List the last changes of keys that seldom change",
				Parameters: []route.Parameter{prefix, route.Integer("limit", "Entries in the response, at most 100.")},
			},
			handler: handle(b.rare), right: anyUser, browses: true, subject: aboutPrefix,
		},
		{
			Route: route.Route{
				Pattern: "GET /api/v1/revision", Name: "revision",
				Summary: "Find the revision at a time, or the time of a revision",
				Parameters: []route.Parameter{
					route.Text("at", "RFC 3339, or a duration before now."), route.Integer("of", "A revision."),
				},
			},
			handler: handle(b.revision), right: anyUser, browses: true,
		},
	}
}

func (b browser) documentRoutes() []memberRoute {
	body := func(of any) *route.Body {
		return &route.Body{Type: of, BytesMax: bodyBytesMax, TooLarge: errBodyTooLarge}
	}
	return []memberRoute{
		{
			Route: route.Route{
				Pattern: "POST /api/v1/document", Name: "parseDocument", Reads: true, Consistency: route.NoData,
				Summary: "Convert a document to keys, without storing them",
				Body: &route.Body{
					Type: apiclient.DocumentRequest{}, Example: `{"text": "…", "format": "yaml"}`, Lenient: true,
					BytesMax: 2 * documentBytesMax, TooLarge: errDocumentTooLarge, // allows for JSON escapes
				},
				Statuses: map[int]string{200: "The keys in the JSON format of kvorum export, which file-formats.md describes."},
			},
			handler: handle(b.document), right: anyUser,
		},
		{
			Route: route.Route{
				Pattern: "POST /api/v1/syntax", Name: "checkSyntax", Reads: true, Summary: "Check the syntax of a value",
				Body: body(apiclient.SyntaxRequest{}), Consistency: route.NoData,
			},
			handler: handle(b.syntax), right: anyUser,
		},
		{
			Route: route.Route{
				Pattern: "GET /api/v1/syntax/name", Name: "checkName", Summary: "Check the name of a service or queue",
				Parameters: []route.Parameter{
					route.Text("kind", "service or queue.").Required(), route.Text("name", "The name.").Required(),
				},
				Consistency: route.NoData,
			},
			handler: handle(checkName), right: anyUser,
		},
		{
			Route: route.Route{
				Pattern: "POST /api/v1/plan", Name: "plan", Reads: true,
				Summary: "Compute the guarded transactions of a change, without executing them",
				Body:    body(apiclient.PlanRequest{}), Consistency: route.Linearizable,
			},
			handler: handle(b.plan), right: anyUser,
		},
		{
			Route: route.Route{
				Pattern: "POST /api/v1/export", Name: "export", Reads: true, Summary: "Get a page of a folder as a document",
				Body: body(apiclient.ExportRequest{}), Consistency: route.Linearizable,
			},
			handler: handle(b.export), right: anyUser,
		},
	}
}

func (mon *monitor) statusRoutes() []memberRoute {
	return []memberRoute{
		{
			Route: route.Route{
				Pattern: "GET /api/v1/cluster", Name: "getCluster", Diagnostic: true,
				Summary: "Read the members, the health and the findings",
			},
			handler: handle(mon.cluster), right: anyUser,
		},
		{
			Route: route.Route{
				Pattern: "GET /api/v1/findings", Name: "getFindings", Diagnostic: true,
				Summary: "List the findings about the services, queues, prefixes and users that the caller may see",
			},
			handler: handle(mon.findings), right: anyUser,
		},
		{
			Route: route.Route{
				Pattern: "GET /api/v1/samples", Name: "getSamples",
				Summary:    "Read the traffic and latencies of the last minutes",
				Parameters: []route.Parameter{route.Time("since", "The end field of the previous response.")},
			},
			handler: handle(mon.getSamples), right: anyUser,
		},
		{
			Route: route.Route{
				Pattern: "GET /api/v1/events", Name: "getEvents", Summary: "List the last events of the cluster",
			},
			handler: handle(mon.events), right: anyUser,
		},
		{
			Route: route.Route{
				Pattern: "GET /api/v1/member", Name: "getMember", Diagnostic: true,
				Summary: "Read the settings and last log lines of the member",
			},
			handler: handle(mon.getMember), right: operator,
		},
		{
			Route: route.Route{
				Pattern: "GET /api/v1/slow", Name: "getSlow", Summary: "List the slowest writes of the last hour",
			},
			handler: handle(mon.slow), right: anyUser,
		},
		{
			Route: route.Route{
				Pattern: "GET /api/v1/certificates", Name: "listCertificates",
				Summary: "List the certificates of the connected clients",
			},
			handler: handle(mon.certificates), right: operator,
		},
		{
			Route: route.Route{
				Pattern: "GET /api/v1/top", Name: "getTop", Summary: "Read the usage of all members by client and by prefix",
				Parameters: []route.Parameter{
					route.Integer("seconds", "The period that the rates cover, from 1 to 60; default 5."),
					route.Integer("limit", "The number of clients and of prefixes, from 1 to 250; default 100. "+
						"Those with the largest share of any column are returned."),
					route.Text("prefix", "List only the keys and sizes of the next level below this prefix, such as /apps/."),
				},
				Statuses: map[int]string{200: "The usage, the busiest first. A row without a name is the sum of all others."},
			},
			handler: handle(mon.top), right: operator,
		},
	}
}

func (qs quotas) quotaRoutes() []memberRoute {
	prefix, user := route.Text("prefix", "The prefix.").Required(), route.Text("user", "The user.").Required()
	limit := func(name string) route.Parameter { return route.Integer(name, "The limit; 0 removes it.") }
	return []memberRoute{
		{
			Route: route.Route{
				Pattern: "GET /api/v1/quotas", Name: "listQuotas", Consistency: route.Linearizable,
				Summary: "List quotas with their usage, and suspended users",
			},
			handler: handle(qs.listQuotas), right: anyUser,
		},
		{
			Route: route.Route{
				Pattern: "PUT /api/v1/quotas/prefix", Name: "setPrefixQuota", Summary: "Set the quota of a prefix",
				Parameters: []route.Parameter{prefix, limit("bytes"), limit("keys")},
			},
			handler: handle(qs.setPrefixQuota), right: root, subject: aboutPrefix,
		},
		{
			Route: route.Route{
				Pattern: "DELETE /api/v1/quotas/prefix", Name: "deletePrefixQuota", Summary: "Delete the quota of a prefix",
				Parameters: []route.Parameter{prefix},
			},
			handler: handle(qs.deletePrefixQuota), right: root, subject: aboutPrefix,
		},
		{
			Route: route.Route{
				Pattern: "PUT /api/v1/quotas/user", Name: "setUserQuota", Summary: "Set the quota of a user",
				Parameters: []route.Parameter{user, limit("leases"), limit("watchers")},
			},
			handler: handle(qs.setUserQuota), right: root, subject: aboutUser,
		},
		{
			Route: route.Route{
				Pattern: "DELETE /api/v1/quotas/user", Name: "deleteUserQuota", Summary: "Delete the quota of a user",
				Parameters: []route.Parameter{user},
			},
			handler: handle(qs.deleteUserQuota), right: root, subject: aboutUser,
		},
		{
			Route: route.Route{
				Pattern: "PUT /api/v1/suspensions", Name: "suspend", Summary: "Suspend a user",
				Parameters: []route.Parameter{user},
			},
			handler: handle(qs.suspend), right: root, subject: aboutUser,
		},
		{
			Route: route.Route{
				Pattern: "DELETE /api/v1/suspensions", Name: "resume", Summary: "Resume a user",
				Parameters: []route.Parameter{
					user, route.Boolean("old_certificates", "Accept certificates from before a deletion. It needs a value."),
				},
			},
			handler: handle(qs.resume), right: root, subject: aboutUser,
		},
	}
}

func (a *API) maintenanceRoutes() []memberRoute {
	revoked, keys := revocations{a.gate}, tokenKeys{a.gate, a.options.JWT}
	stored, scrubbed := backupStore{a.member}, scrubs{a.member}
	return []memberRoute{
		{
			Route:   route.Route{Pattern: "GET /api/v1/backups", Name: "listBackups", Summary: "List the backups"},
			handler: handle(stored.listBackups), right: backups,
		},
		{
			Route:   route.Route{Pattern: "POST /api/v1/backups", Name: "startBackup", Summary: "Make a backup"},
			handler: handle(stored.startBackup), right: backups,
		},
		{
			Route: route.Route{
				Pattern: "GET /api/v1/backups/steps", Name: "getRestoreSteps", Summary: "Read the steps that restore a backup",
				Parameters: []route.Parameter{route.Integer("revision", "The revision to restore; default: the newest.")},
			},
			handler: handle(stored.restoreSteps), right: anyUser,
		},
		{
			Route: route.Route{
				Pattern: "POST /api/v1/backups/{id}/verify", Name: "verifyBackup", Reads: true, Summary: "Verify a backup, and record any damage",
				Parameters: []route.Parameter{route.Text("id", "ID of the backup, or of a file of changes.")},
			},
			handler: handle(stored.verifyBackup), right: backups,
		},
		{
			Route: route.Route{
				Pattern: "GET /api/v1/revocations", Name: "listRevocations",
				Summary: "List revoked client certificates; the list is null if If-None-Match has its ETag",
				Headers: []route.Parameter{route.Text("ETag", "Identifies the list.")},
			},
			handler: handle(revoked.listRevocations), public: true,
		},
		{
			Route: route.Route{
				Pattern: "POST /api/v1/revocations", Name: "revokeCertificate",
				Summary: "Revoke a client certificate by its hexadecimal serial number",
				Body:    &route.Body{Type: certificate.Revocation{}, BytesMax: smallBodyBytesMax, Example: `{"serial": "…"}`},
			},
			handler: handle(revoked.revoke), right: root,
		},
		{
			Route: route.Route{
				Pattern: "DELETE /api/v1/revocations/{serial}", Name: "undoRevocation",
				Summary:    "Accept a revoked certificate again",
				Parameters: []route.Parameter{route.Text("serial", "Hexadecimal serial number.")},
			},
			handler: handle(revoked.undoRevocation), right: root,
		},
		{
			Route: route.Route{
				Pattern: "POST /api/v1/token-keys/retire", Name: "retireTokenKeys", Summary: "Sign new tokens with new keys",
			},
			handler: handle(keys.retireTokenKeys), right: root,
		},
		{
			Route: route.Route{
				Pattern: "POST /api/v1/token-keys/drop", Name: "dropTokenKeys", Summary: "Reject the tokens of retired keys",
			},
			handler: handle(keys.dropTokenKeys), right: root,
		},
		{
			Route: route.Route{
				Pattern: "GET /api/v1/scrub", Name: "getScrub", Summary: "Get the state of the last scrub on each member",
			},
			handler: handle(scrubbed.getScrub), right: root,
		},
		{
			Route: route.Route{
				Pattern: "POST /api/v1/scrub", Name: "startScrub",
				Summary: "Start to remove deleted and compacted values from the files of all members",
			},
			handler: handle(scrubbed.startScrub), right: root,
		},
	}
}

// sessionRoutes concern the caller's credentials. The audit log records a login as a call of Authenticate.
func (ss sessions) sessionRoutes() []memberRoute {
	return []memberRoute{
		{
			Route: route.Route{
				Pattern: "GET /api/v1/session", Name: "getSession", Diagnostic: true, Summary: "Read the user of the request",
			},
			handler: handle(ss.getSession), public: true,
		},
		{
			Route: route.Route{
				Pattern: "POST /api/v1/session", Name: "login", Reads: true, Summary: "Log in, and receive a token and a cookie",
				Body: &route.Body{
					Type: apiclient.Login{}, BytesMax: smallBodyBytesMax, Example: `{"name": "…", "password": "…"}`,
					Lenient: true,
				},
			},
			handler: handle(ss.login), public: true,
		},
		{
			Route: route.Route{
				Pattern: "DELETE /api/v1/session", Name: "logout", Reads: true, Summary: "End the session",
				Consistency: route.NoData,
			},
			handler: handle(ss.logout), public: true,
		},
		{
			Route: route.Route{
				Pattern: "POST /api/v1/password", Name: "changePassword",
				Summary: "Change your own password, which invalidates your tokens",
				Body: &route.Body{
					Type: apiclient.PasswordChange{}, BytesMax: smallBodyBytesMax,
					Example: `{"password": "…", "new_password": "…"}`,
				},
			},
			handler: handle(passwords{ss.gate, ss.options.Passwords}.changePassword), right: anyUser,
		},
	}
}
