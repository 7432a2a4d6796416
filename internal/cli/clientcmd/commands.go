package clientcmd

import (
	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/clientcmd/auth"
	"github.com/kvorum/kvorum/internal/cli/clientcmd/backups"
	"github.com/kvorum/kvorum/internal/cli/clientcmd/bench"
	"github.com/kvorum/kvorum/internal/cli/clientcmd/cluster"
	"github.com/kvorum/kvorum/internal/cli/clientcmd/diagnose"
	"github.com/kvorum/kvorum/internal/cli/clientcmd/dirs"
	"github.com/kvorum/kvorum/internal/cli/clientcmd/discovery"
	"github.com/kvorum/kvorum/internal/cli/clientcmd/folders"
	"github.com/kvorum/kvorum/internal/cli/clientcmd/history"
	"github.com/kvorum/kvorum/internal/cli/clientcmd/kv"
	"github.com/kvorum/kvorum/internal/cli/clientcmd/lease"
	"github.com/kvorum/kvorum/internal/cli/clientcmd/locks"
	"github.com/kvorum/kvorum/internal/cli/clientcmd/mirror"
	"github.com/kvorum/kvorum/internal/cli/clientcmd/queues"
	"github.com/kvorum/kvorum/internal/cli/clientcmd/quotas"
	"github.com/kvorum/kvorum/internal/cli/clientcmd/syncdir"
)

const everywhere = cli.InKvorum | cli.InEtcdctl | cli.InEtcdutl

// entries lists the top-level client commands, in the order of the help. Those that need the code of the server are
// listed in cmd/kvorum.
var entries = []cli.Entry{
	{New: kv.PutCommand, Group: cli.GroupKV, Places: cli.InKvorum | cli.InEtcdctl | cli.Common},
	{New: kv.GetCommand, Group: cli.GroupKV, Places: cli.InKvorum | cli.InEtcdctl | cli.Common},
	{New: kv.DelCommand, Group: cli.GroupKV, Places: cli.InKvorum | cli.InEtcdctl | cli.Common},
	{New: kv.WatchCommand, Group: cli.GroupKV, Places: cli.InKvorum | cli.InEtcdctl | cli.Common},
	{New: kv.TxnCommand, Group: cli.GroupKV, Places: cli.InKvorum | cli.InEtcdctl},
	{New: lease.Command, Group: cli.GroupKV, Places: cli.InKvorum | cli.InEtcdctl},

	{New: history.Command, Group: cli.GroupHistory, Places: cli.InKvorum},
	{New: history.EventsCommand, Group: cli.GroupHistory, Places: cli.InKvorum},
	{New: folders.DiffCommand, Group: cli.GroupHistory, Places: cli.InKvorum},
	{New: folders.RestorePrefixCommand, Group: cli.GroupHistory, Places: cli.InKvorum},
	{New: kv.CompactionCommand, Group: cli.GroupHistory, Places: cli.InKvorum | cli.InEtcdctl},

	{New: dirs.LsCommand, Group: cli.GroupDirectories, Places: cli.InKvorum},
	{New: dirs.TreeCommand, Group: cli.GroupDirectories, Places: cli.InKvorum},
	{New: dirs.MkCommand, Group: cli.GroupDirectories, Places: cli.InKvorum},
	{New: dirs.RmCommand, Group: cli.GroupDirectories, Places: cli.InKvorum},

	{New: folders.ApplyCommand, Group: cli.GroupFolders, Places: cli.InKvorum | cli.Common},
	{New: folders.ReleaseCommand, Group: cli.GroupFolders, Places: cli.InKvorum | cli.Common},
	{New: folders.ExportCommand, Group: cli.GroupFolders, Places: cli.InKvorum},
	{New: folders.CopyCommand, Group: cli.GroupFolders, Places: cli.InKvorum},
	{New: folders.MoveCommand, Group: cli.GroupFolders, Places: cli.InKvorum},
	{New: syncdir.Command, Group: cli.GroupFolders, Places: cli.InKvorum | cli.Common, Agent: true},
	{New: syncdir.MachinesCommand, Group: cli.GroupFolders, Places: cli.InKvorum},

	{New: discovery.RegisterCommand, Group: cli.GroupServices, Places: cli.InKvorum | cli.Common, Agent: true},
	{New: discovery.ServicesCommand, Group: cli.GroupServices, Places: cli.InKvorum},
	{New: discovery.DrainCommand, Group: cli.GroupServices, Places: cli.InKvorum},

	{New: locks.LockCommand, Group: cli.GroupLocks, Places: cli.InKvorum | cli.InEtcdctl | cli.Common, Agent: true},
	{New: locks.ElectCommand, Group: cli.GroupLocks, Places: cli.InKvorum | cli.InEtcdctl, Agent: true},
	{New: locks.ListCommand, Group: cli.GroupLocks, Places: cli.InKvorum},
	{New: queues.EnqueueCommand, Group: cli.GroupLocks, Places: cli.InKvorum | cli.Common},
	{New: queues.WorkCommand, Group: cli.GroupLocks, Places: cli.InKvorum | cli.Common, Agent: true},
	{New: queues.Command, Group: cli.GroupLocks, Places: cli.InKvorum},

	{New: auth.AuthCommand, Group: cli.GroupUsers, Places: cli.InKvorum | cli.InEtcdctl},
	{New: auth.UserCommand, Group: cli.GroupUsers, Places: cli.InKvorum | cli.InEtcdctl},
	{New: auth.RoleCommand, Group: cli.GroupUsers, Places: cli.InKvorum | cli.InEtcdctl},
	{New: quotas.Command, Group: cli.GroupUsers, Places: cli.InKvorum},
	{New: auth.CertCommand, Group: cli.GroupUsers, Places: cli.InKvorum},

	{New: diagnose.StatusCommand, Group: cli.GroupMonitoring, Places: cli.InKvorum | cli.Common},
	{New: diagnose.DoctorCommand, Group: cli.GroupMonitoring, Places: cli.InKvorum | cli.Common},
	{New: diagnose.TopCommand, Group: cli.GroupMonitoring, Places: cli.InKvorum},
	{New: cluster.EndpointCommand, Group: cli.GroupMonitoring, Places: cli.InKvorum | cli.InEtcdctl},
	{New: cluster.AlarmCommand, Group: cli.GroupMonitoring, Places: cli.InKvorum | cli.InEtcdctl},
	{New: diagnose.SupportBundleCommand, Group: cli.GroupMonitoring, Places: cli.InKvorum},

	{New: cluster.MemberCommand, Group: cli.GroupCluster, Places: cli.InKvorum | cli.InEtcdctl},
	{New: cluster.MoveLeaderCommand, Group: cli.GroupCluster, Places: cli.InKvorum | cli.InEtcdctl},
	{New: cluster.DefragCommand, Group: cli.GroupCluster, Places: cli.InKvorum | cli.InEtcdctl},
	{New: cluster.ScrubCommand, Group: cli.GroupCluster, Places: cli.InKvorum},
	{New: cluster.DowngradeCommand, Group: cli.GroupCluster, Places: cli.InKvorum | cli.InEtcdctl},

	{New: backups.Command, Group: cli.GroupBackups, Places: cli.InKvorum | cli.Common},
	{New: backups.SnapshotCommand, Group: cli.GroupBackups, Places: everywhere},
	{New: cluster.FollowCommand, Group: cli.GroupBackups, Places: cli.InKvorum},

	{New: bench.Command, Group: cli.GroupUtility, Places: cli.InKvorum},
	{New: bench.CheckCommand, Group: cli.GroupUtility, Places: cli.InKvorum | cli.InEtcdctl},
	{New: mirror.Command, Group: cli.GroupUtility, Places: cli.InKvorum | cli.InEtcdctl, Agent: true},
	{New: backups.HashFileCommand, Group: cli.GroupUtility, Places: cli.InKvorum | cli.InEtcdutl},
	{New: backups.MigrateCommand, Group: cli.GroupUtility, Places: cli.InEtcdutl},
	{New: completionCommand, Group: cli.GroupUtility, Places: everywhere},
	{New: optionsCommand, Group: cli.GroupUtility, Places: everywhere},
	{New: versionCommand, Group: cli.GroupUtility, Places: everywhere},
}
