package cli

import (
	"slices"

	"github.com/spf13/cobra"
)

// A Group is the commands for one task in the help.
type Group struct {
	id, title string
	etcd      *cobra.Group // the group to use when the program runs as etcdctl or etcdutl
}

// The groups in the help of etcdctl.
var (
	etcdKV      = &cobra.Group{ID: "kv", Title: "Key-value commands:"}
	etcdLocks   = &cobra.Group{ID: "locks", Title: "Concurrency commands:"}
	etcdUsers   = &cobra.Group{ID: "users", Title: "User and permission commands:"}
	etcdCluster = &cobra.Group{ID: "cluster", Title: "Cluster maintenance commands:"}
	etcdUtility = &cobra.Group{ID: "utility", Title: "Utility commands:"}

	etcdGroups = []*cobra.Group{etcdKV, etcdLocks, etcdUsers, etcdCluster, etcdUtility}
)

// The groups of commands in the help.
var (
	GroupServer      = &Group{"server", "Servers", nil}
	GroupKV          = &Group{"kv", "Keys and leases", etcdKV}
	GroupHistory     = &Group{"history", "History and undo", etcdKV}
	GroupDirectories = &Group{"directories", "Directories (v2 API)", nil}
	GroupFolders     = &Group{"folders", "Configuration files", nil}
	GroupServices    = &Group{"services", "Service discovery", nil}
	GroupLocks       = &Group{"locks", "Locks and queues", etcdLocks}
	GroupUsers       = &Group{"users", "Access control", etcdUsers}
	GroupMonitoring  = &Group{"monitoring", "Monitoring", etcdCluster}
	GroupCluster     = &Group{"cluster", "Maintenance", etcdCluster}
	GroupBackups     = &Group{"backups", "Backup and recovery", etcdCluster}
	GroupUtility     = &Group{"utility", "Utilities", etcdUtility}

	// groups is in the order of the help.
	groups = []*Group{
		GroupServer, GroupKV, GroupHistory, GroupDirectories, GroupFolders, GroupServices, GroupLocks, GroupUsers,
		GroupMonitoring, GroupCluster, GroupBackups, GroupUtility,
	}
)

// Places is a set of the places that offer a command.
type Places int

// The places.
const (
	InKvorum  Places = 1 << iota // also under any name other than the next two
	InEtcdctl                    // the program under the name etcdctl
	InEtcdutl                    // the program under the name etcdutl
	Common                       // the first screen of the help, which has room for about a dozen
)

// An Entry describes a top-level command.
type Entry struct {
	New    func(*App) *cobra.Command
	Group  *Group
	Places Places
	Agent  bool // it acts for an application, and so never uses Hooks.LocalLogin
}

// listed is a command that was added for an Entry.
type listed struct {
	cmd    *cobra.Command
	common bool
	agent  bool
}

// Add adds to root those of the entries that the program has under its name.
func (a *App) Add(root *cobra.Command, entries ...Entry) {
	for _, e := range entries {
		if e.Places&a.place() == 0 {
			continue
		}
		group := e.Group.etcd
		if a.place() == InKvorum {
			group = &cobra.Group{ID: e.Group.id, Title: e.Group.title + ":"}
		}
		if !root.ContainsGroup(group.ID) {
			root.AddGroup(group)
		}
		cmd := e.New(a)
		cmd.GroupID = group.ID
		if e.Places&InEtcdctl != 0 {
			cmd.Annotations = map[string]string{inEtcdctl: "true"}
		}
		a.AddBelow(root, cmd)
		a.listed = append(a.listed, listed{cmd, e.Places&Common != 0, e.Agent})
	}
}

func (a *App) isAgent(cmd *cobra.Command) bool {
	return slices.ContainsFunc(a.listed, func(l listed) bool { return l.agent && l.cmd == cmd })
}

// inEtcdctl is the annotation of the top-level commands that etcdctl has too.
const inEtcdctl = "in-etcdctl"

func isInEtcdctl(cmd *cobra.Command) bool {
	return cmd != nil && (cmd.Annotations[inEtcdctl] != "" || isInEtcdctl(cmd.Parent()))
}

// AddBelow completes the help texts and flags of commands, and adds them to a parent that is already part of the root.
func (a *App) AddBelow(parent *cobra.Command, commands ...*cobra.Command) {
	for _, cmd := range commands {
		nameExamples(cmd, a.Called)
		if a.place() == InKvorum {
			extendDurations(cmd)
		}
	}
	parent.AddCommand(commands...)
}

func (a *App) place() Places {
	switch a.Called {
	case Etcdctl:
		return InEtcdctl
	case Etcdutl:
		return InEtcdutl
	}
	return InKvorum
}
