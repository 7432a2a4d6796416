// Package syncdir implements the command sync, which keeps local files up to date with keys and templates, and the
// command machines, which lists its reports.
package syncdir

import (
	"cmp"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/clientcmd/child"
	"github.com/kvorum/kvorum/internal/cli/clientcmd/folders"
	"github.com/kvorum/kvorum/internal/cli/clientcmd/syncdir/render"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/cli/rights"
	"github.com/kvorum/kvorum/internal/connect/failover"
	"github.com/kvorum/kvorum/internal/feature/release/subscriber"
)

const help = `Write each key of a folder to a file in a directory, then follow the changes until interrupted.
The directory belongs to the folder: it must be empty the first time, and the file of a deleted key
is deleted. The files stay unchanged while no member responds, and if the folder has no keys at
startup, because its name may be wrong. For the same reason, --once fails if it has no keys for a
new directory or file, unless you add --allow-empty.

New files are private. If the service runs as another user, name it or its group with --owner.

--template writes one file from many keys instead, in the format of Go's text/template:

    {{range keys "upstreams/"}}server {{.Value}};
    {{end}}timeout {{keyOr "timeout" "30s"}};

key NAME is the value of a key, which must exist, and keys NAME all keys with that prefix, each with
Key, Name (its last part) and Value. There are also exists, split, join, trim and json.
service NAME [TAG...] lists the instances of a service that should get traffic, each with ID, Addr,
Host, Port, Weight, Tags and Meta. Templates written for confd work too. If the folder has no keys, a
template that reads keys replaces a file only if that folder was emptied, or with --allow-empty.

--check runs before files are replaced, with {{.src}} as the path of the new file or directory.
If it fails, the old files stay. --exec runs after files have changed, once for each batch of
changes. Both are retried if they fail or are interrupted.

With --report, the machine takes part in the rollouts of "apply --stages". --health runs after each
update, and every second while the machine has a candidate. If the check, the reload or the health
check of a candidate fails, the previous files are restored and reloaded. Give a service that
starts slowly enough time with --health-wait.

--confd reads confd.toml, conf.d/*.toml and templates/ of a confd directory, which replace these
flags. The folder is then optional, and acts as confd's -prefix.`

// options are the flags of sync.
type options struct {
	dotfiles        bool
	templates       []string
	check, reload   string
	mode, owner     string
	confd           string
	once, report    bool
	machine, health string
	tags            []string
	timeout         time.Duration // limits each check or reload command; 0: no limit
	healthWait      time.Duration
	settle, refresh time.Duration
	alwaysSettle    bool // wait for keys to settle after every change, not only after large ones
	allowEmpty      bool
}

// Command returns the command sync.
func Command(a *cli.App) *cobra.Command {
	var o options
	cmd := &cobra.Command{
		Use:   "sync <folder> [directory]",
		Short: "Keep files in sync with a folder, and run a command after changes",
		Long:  help,
		Example: `
{{program}} sync /config/ /etc/shop --exec "systemctl reload shop" --report
{{program}} sync /lb/ --template nginx.tmpl:nginx.conf --check "nginx -t -c {{.src}}" --exec "nginx -s reload"
{{program}} sync /config/ /etc/shop --once               # for scripts and init containers
{{program}} sync --confd /etc/confd`,
		Args: func(cmd *cobra.Command, args []string) error {
			if o.confd != "" {
				return cli.AtMost(1)(cmd, args)
			}
			return cli.Between(1, 2, "a folder, and a directory")(cmd, args)
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			o.alwaysSettle = cmd.Flags().Changed("settle") || o.confd != ""
			s := &syncer{options: o, cmd: cmd}
			if err := s.configure(args); err != nil {
				return err
			}
			outlasts := func(err error) bool { return !o.once && (cli.NoResponse(err) || failover.Transient(err)) }
			err := a.Connect(cmd, s.follow, cli.NoDeadline, cli.Outlasting(outlasts), cli.Needs(s.needs()...))
			if cmd.Context().Err() != nil {
				return exit.ByInterrupt()
			}
			return err
		},
	}
	fs := cmd.Flags()
	fs.StringVar(&o.reload, "exec", "", "shell command to run after files have changed")
	fs.StringVar(&o.check, "check", "", "shell command that must accept the new file, {{.src}}, before it is used")
	fs.DurationVar(&o.timeout, "exec-timeout", 0, "stop a check or reload command after this time (default: never)")
	fs.StringArrayVar(&o.templates, "template", nil, "write a file from a template, as TEMPLATE:FILE; can be repeated")
	fs.StringVar(&o.confd, "confd", "", "directory with confd's conf.d and templates")
	fs.StringVar(&o.mode, "mode", "", "octal mode of the files, such as 0640 (default: unchanged; 0600 for a new file, or 0640 with a group in --owner)")
	fs.StringVar(&o.owner, "owner", "", "owner of the files, the directory and new subdirectories, as USER, USER:GROUP or :GROUP (default: unchanged)")
	fs.BoolVar(&o.dotfiles, "dotfiles", false, folders.DotfilesUsage)
	fs.BoolVar(&o.once, "once", false, "exit once the files are in sync with the store")
	fs.DurationVar(&o.settle, "settle", subscriber.DefaultSettle,
		"wait until the keys have not changed for this time; without the flag, only after large transactions")
	fs.BoolVar(&o.allowEmpty, "allow-empty", false,
		"accept an empty folder: with --once for a new target, and for templates even over files of another folder or store")
	fs.DurationVar(&o.refresh, "refresh", 0, "also render the templates at this interval, for DNS lookups")
	fs.BoolVar(&o.report, "report", false, "report the revision and the result; see the command machines")
	fs.StringVar(&o.machine, "machine", "", "name of this machine in reports (default: the host name)")
	fs.StringArrayVar(&o.tags, "tag", nil, "tag by which a rollout can select this machine; can be repeated")
	fs.StringVar(&o.health, "health", "", "shell command that must succeed after each update, and during a rollout")
	fs.DurationVar(&o.healthWait, "health-wait", healthGrace, "how long the service may take to pass --health after a reload")
	return cmd
}

// needs returns the permissions for the keys and the reports. Those for services are known only when a template runs.
func (s *syncer) needs() (needs []rights.Need) {
	for _, j := range s.jobs {
		for _, prefix := range j.prefixes {
			needs = append(needs, rights.Read(rights.Prefix(prefix)))
		}
		if s.report && len(j.prefixes) == 1 { // otherwise the reporter names the grant
			needs = append(needs, rights.Write(rights.Reports(folders.FolderPrefix(j.prefixes[0]))))
		}
	}
	return needs
}

// configure checks the flags, and creates the jobs.
func (s *syncer) configure(args []string) (err error) {
	switch {
	case s.timeout < 0 || s.settle < 0 || s.refresh < 0:
		return exit.BadArgsf("--exec-timeout, --settle and --refresh must not be negative")
	case s.healthWait < 0:
		return exit.BadArgsf("--health-wait must not be negative")
	case s.cmd.Flags().Changed("health-wait") && s.health == "":
		return exit.BadArgsf("--health-wait requires --health")
	case s.report && s.once:
		return exit.BadArgsf("--report cannot be combined with --once, because a report ends with its process")
	case s.machine != "" && !s.report:
		return exit.BadArgsf("--machine requires --report")
	case len(s.tags) > 0 && !s.report:
		return exit.BadArgsf("--tag requires --report")
	case s.allowEmpty && len(s.templates) == 0 && s.confd == "" && !s.once:
		return exit.BadArgsf("--allow-empty requires --once, --template or --confd")
	case s.confd == "":
		s.jobs = make([]*job, 1)
		s.jobs[0], err = s.jobOfFlags(args)
	case len(s.templates) > 0 || s.check+s.reload+s.mode+s.owner != "":
		return exit.BadArgsf("--confd cannot be combined with --template, --check, --exec, --mode or --owner: " +
			"set these in the resource files")
	default:
		if err = s.configureConfd(cmp.Or(args...)); err != nil {
			err = &exit.Failure{Code: exit.InvalidInput, Err: err}
		}
	}
	if err != nil {
		return err
	}
	if s.report {
		host, _ := os.Hostname()
		s.machine = cmp.Or(s.machine, host)
		if s.machine == "" {
			return exit.BadArgsf("--report requires --machine, because the host has no name")
		}
	}
	return s.prepare()
}

func (o *options) jobOfFlags(args []string) (*job, error) {
	prefix := folders.FolderPrefix(args[0])
	j := &job{root: prefix, prefixes: []string{prefix}, check: o.check, reload: o.reload}
	user, group, _ := strings.Cut(o.owner, ":")
	access, err := parseAccess(o.mode, user, group)
	if err == nil {
		_, err = child.CheckCommand(o.check, "")
	}
	if err != nil {
		return nil, exit.BadArgsf("%w", err)
	}
	var dir *directory
	if len(args) > 1 && args[1] != "" {
		dir = &directory{name: args[1], access: accessOfDirectory(access, args[1]), dotfiles: o.dotfiles}
		j.outputs = append(j.outputs, dir)
	}
	for _, text := range o.templates {
		source, name, _ := strings.Cut(text, ":")
		if source == "" || name == "" {
			return nil, exit.BadArgsf("--template %q: expected TEMPLATE:FILE", text)
		}
		f := &file{name: name, template: render.Template{File: source}}
		if dir != nil && relative(dir.name, filepath.Dir(name)) != "" {
			f.within = dir
		}
		f.access = accessOfFile(access, name, f.within)
		if err := f.template.Check(); err != nil {
			return nil, &exit.Failure{Code: exit.InvalidInput, Err: err}
		}
		j.outputs = append(j.outputs, f)
	}
	if len(j.outputs) == 0 {
		return nil, exit.BadArgsf("sync needs a directory, or --template FILE:FILE")
	}
	return j, nil
}
