package keys

import (
	"cmp"
	"time"

	"github.com/kvorum/kvorum/internal/connect/apiclient"
	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/connect/permission"
	"github.com/kvorum/kvorum/internal/feature/release"
	"github.com/kvorum/kvorum/internal/feature/release/machines"
	"github.com/kvorum/kvorum/internal/feature/release/poll"
	"github.com/kvorum/kvorum/internal/feature/route"
	"github.com/kvorum/kvorum/internal/feature/route/siblings"
)

// machineRoute is the folder poll of a machine that takes part in rollouts. It stores a report, so it is not a GET (RT2).
func (m Module) machineRoute() route.Route {
	return route.Route{
		Pattern: "POST /api/v1/folder", Name: "followFolder",
		Summary: "Report a machine's configuration, and wait until it must change",
		Parameters: []route.Parameter{
			route.Text("prefix", "The folder, which ends with a slash.").Required(),
			route.Text("machine", "Name of the machine.").Required(),
			route.Text("target", "Distinguishes the programs of one machine."),
			route.List("tag", "A tag by which a stage can select the machine."),
			route.Text("version", "The version of the previous response. Without a failure, it confirms that content."),
			route.Boolean("failed", "The machine could not use that content."),
			route.Failure("error", "Why the machine could not use it. Unless it is empty, it implies failed."),
			route.Boolean("broken", "The failure occurred after the content was put into use. It implies failed."),
			route.Text("process", "A random text that the program chooses at each start. It reveals processes that share a name."),
			route.Boolean("stopping", "The program is stopping in order. Its report is withdrawn, and the request does not wait."),
			route.Wait,
		},
		RequestHeaders: []route.Parameter{
			siblings.ProcessHeader, route.Text("Prefer", "With return=minimal, an unchanged version has the status 204."),
		},
		Serve: m.pollAsMachine, Needs: machineNeeds, Returns: apiclient.Configuration{},
		Headers: []route.Parameter{siblings.GroupHeader},
		Statuses: map[int]string{
			200: "The content that the machine must use.", 204: "With Prefer: the version has not changed.",
			409: "The folder lacks the keys of the version, and this store has never had them.",
			413: "The folder is larger than 16 MiB.", 429: "The limit polled-ranges or a quota is reached.",
		},
	}
}

func machineNeeds(r *route.Request) []permission.Grant {
	prefix := r.Params.Get("prefix")
	return append(folderNeeds(r), permission.Grant{Permission: permission.Read, Subject: release.Subject(prefix)},
		permission.Grant{Permission: permission.ReadWrite, Subject: machines.Subject(prefix)})
}

func (m Module) pollAsMachine(r *route.Request) (any, error) {
	f := release.Folder{Store: r.Store, Prefix: r.Params.Get("prefix"), Timeout: storeTimeout}
	f.MayRead = m.predictions.mayRead(r, f.Prefix)
	machine := release.Machine{Name: r.Params.Get("machine"), Target: r.Params.Get("target"), Tags: r.Params["tag"]}
	if f.Prefix == "" {
		return nil, errNoPrefix
	}
	if machine.Name == "" {
		return nil, kvstore.Invalid("machine", "is required; to read a folder without reporting, use GET")
	}
	failure, errFailure := r.Failure("error", "failed", "broken")
	broken, errBroken := r.Bool("broken")
	stopping, errStopping := r.Bool("stopping")
	_, wait, errWait := r.LongPoll()
	sibling, errSibling := siblings.ProcessOf(r)
	if err := cmp.Or(release.CheckFolder(f.Prefix), errFailure, errBroken, errStopping, errWait, errSibling); err != nil {
		return nil, err
	}
	if !r.Params.Has("wait") {
		wait = time.Minute
	}
	content, err := m.machines.Do(r.Context(), f, poll.Poll{
		Machine: machine, Version: r.Params.Get("version"), Error: failure, Broken: broken, Wait: wait,
		Process: r.Params.Get("process"), Stopping: stopping, Sibling: sibling, Minimal: r.Header.Get("Prefer") == "return=minimal",
	})
	if err != nil {
		return nil, explainSize(err)
	}
	siblings.SetToken(r, content.Group)
	if content.Unchanged {
		return nil, nil
	}
	c := apiclient.Configuration{Version: content.Version, Release: content.Release, Candidate: content.Candidate, FolderKeys: noKeys()}
	for name, value := range content.Keys {
		addKey(c.FolderKeys, f.Prefix, name, value)
	}
	return c, nil
}
