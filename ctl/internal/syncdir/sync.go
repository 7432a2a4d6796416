// Package syncdir implements the command sync, which keeps local files up to date with keys and templates.
package syncdir

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/ctl/internal/app"
	"github.com/kvorum/kvorum/ctl/internal/cli"
	"github.com/kvorum/kvorum/ctl/internal/exit"
	"github.com/kvorum/kvorum/ctl/internal/folders"
	"github.com/kvorum/kvorum/ctl/internal/printer"
	"github.com/kvorum/kvorum/internal/coord"
	"github.com/kvorum/kvorum/internal/coord/services"
	"github.com/kvorum/kvorum/internal/coord/view"
	"github.com/kvorum/kvorum/internal/folder"
)

const (
	syncGather = 100 * time.Millisecond // for further changes, before the files are written
	runRetry   = 10 * time.Second       // after the command has failed
)

// A syncer keeps files equal to a folder of keys.
type syncer struct {
	*app.App
	cmd    *cobra.Command
	prefix string

	dir       string // "": none
	templates []fileTemplate
	run       string // "": none
	once      bool

	keys     folder.Folder
	services *templateServices
	written  *folder.Folder // in dir, by this process
	began    bool           // it has written all files at least once
	left     []string       // keys that cannot be files
}

func Command(a *app.App) *cobra.Command {
	s := syncer{App: a}
	var templates []string
	cmd := &cobra.Command{
		Use:     "sync <folder> [directory]",
		Short:   "Keep files equal to a folder of keys, and run a command after changes",
		GroupID: cli.GroupFolders,
		Long: `Write each key of a folder to a file in a directory, then follow the changes until interrupted.
The directory belongs to the folder: it must be empty the first time, and the file of a deleted key
is deleted. While no member answers, the files stay as they are. So they do if the folder has no keys
when the command begins: its name may be wrong.

--template writes one file from many keys instead, in the format of Go's text/template:

    {{range keys "upstreams/"}}server {{.Value}};
    {{end}}timeout {{keyOr "timeout" "30s"}};

key NAME is the value of a key, which must exist, and keys NAME all keys that begin so, each with
Key, Name (its last part) and Value. There are also exists, split, join, trim and json.
service NAME [TAG...] lists the instances of a service that should get traffic, each with ID, Addr,
Host, Port, Weight, Tags and Meta.

--exec runs a command after files have changed: once for changes that come together, and again if it
fails or was interrupted.`,
		Example: `
{{program}} sync /config/ /etc/shop --exec "systemctl reload shop"
{{program}} sync /lb/ --template nginx.tmpl:/etc/nginx/conf.d/shop.conf --exec "nginx -s reload"
{{program}} sync /config/ /etc/shop --once               # for scripts and init containers`,
		Args: app.Between(1, 2, "a folder, and a directory"),
		RunE: func(cmd *cobra.Command, args []string) error {
			s.cmd, s.prefix = cmd, folders.FolderPrefix(args[0])
			if len(args) > 1 {
				s.dir = args[1]
			}
			for _, text := range templates {
				t, err := parseTemplate(text)
				if err != nil {
					return err
				}
				s.templates = append(s.templates, t)
			}
			if s.dir == "" && len(s.templates) == 0 {
				return exit.BadArgsf("sync needs a directory, or --template FILE:FILE")
			}
			err := a.WithClient(cmd, s.follow)
			if cmd.Context().Err() != nil {
				return exit.ByInterrupt()
			}
			return err
		},
	}
	cmd.Flags().StringVar(&s.run, "exec", "", "command for the shell, which runs after files have changed")
	cmd.Flags().StringArrayVar(&templates, "template", nil, "write a file from a template, as TEMPLATE:FILE; can be repeated")
	cmd.Flags().BoolVar(&s.once, "once", false, "end when the files are equal to the store")
	return cmd
}

func (s *syncer) logf(format string, args ...any) {
	fmt.Fprintf(s.cmd.ErrOrStderr(), "%s %s\n", time.Now().Format(time.DateTime), fmt.Sprintf(format, args...))
}

// follow writes the files, and again after each change. It outlasts failures of the cluster; errors that would
// come again end it.
func (s *syncer) follow(ctx context.Context, c *clientv3.Client) error {
	ctx, cancel := context.WithCancel(ctx)
	store := app.StoreOf(c.ActiveConnection())
	s.services = &templateServices{
		ctx: ctx, store: store, timeout: s.CommandTimeout, logf: s.logf,
		changed: make(chan struct{}, 1), catalogs: map[string]*services.Catalog{},
	}
	defer s.services.running.Wait()
	updates, ended := make(chan view.Update), make(chan error, 1)
	var reading sync.WaitGroup
	defer reading.Wait()
	defer cancel()
	reading.Go(func() { ended <- s.read(ctx, store, updates) })

	var gathered, retry <-chan time.Time
	for {
		write, changed := false, false
		select {
		case err := <-ended:
			return app.ToFailure(err)
		case u := <-updates:
			s.apply(u)
			write, changed = u.Reset, len(u.Events) > 0
		case <-s.services.changed:
			changed = true
		case <-gathered:
			write = true
		case <-retry:
			write = true
		}
		if !write {
			if changed && gathered == nil {
				gathered = time.After(syncGather)
			}
			continue
		}
		var err error
		gathered = nil
		if retry, err = s.update(ctx); err == nil && s.once && len(s.left) > 0 {
			err = &exit.Failure{Code: exit.IO, Err: fmt.Errorf("%s no file: the name is too long",
				printer.Plural(len(s.left), "key has", "keys have"))}
		}
		if err != nil || s.once {
			return err
		}
	}
}

// read sends the updates of the folder, and logs the beginning and end of each outage.
func (s *syncer) read(ctx context.Context, store coord.Store, updates chan<- view.Update) error {
	failed := ""
	o := view.Options{Timeout: s.CommandTimeout}
	o.Key, o.End = view.Prefix(s.prefix)
	o.Apply = func(u view.Update) error {
		if failed != "" {
			failed = ""
			s.logf("A member answers again, at revision %d.", u.Revision)
		}
		select {
		case updates <- u:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	o.Failed = func(err error) error {
		if s.once || coord.Is(err, rpctypes.ErrPermissionDenied) {
			return err
		}
		if text := status.Convert(err).Message(); failed == "" || text != failed && coord.Denied(err) {
			failed = text
			s.logf("%s. The files stay as they are until a member answers.", text)
		}
		return nil
	}
	return view.Follow(ctx, store, o)
}

func (s *syncer) apply(u view.Update) {
	if u.Reset {
		// The next comparison is with the files themselves.
		s.keys, s.written = folder.Folder{Keys: map[string]folder.Entry{}}, nil
	}
	for _, e := range u.Events {
		name := strings.TrimPrefix(string(e.Kv.Key), s.prefix)
		if e.Type == mvccpb.DELETE {
			delete(s.keys.Keys, name)
		} else {
			s.keys.Keys[name] = folder.Entry{Value: e.Kv.Value}
		}
	}
	if u.Reset || len(u.Events) > 0 {
		s.keys.Revision = u.Revision
	}
}

// update makes the files equal to the keys, and runs the command if that has changed any. A mark
// remains until the command has succeeded, so that it runs also after an interruption. The
// channel, if not nil, says when to try again.
func (s *syncer) update(ctx context.Context) (retry <-chan time.Time, err error) {
	mark := s.markFile()
	pending := false
	if s.run != "" {
		if _, err := os.Stat(mark); err == nil {
			pending = true
		} else if err := errors.Join(os.MkdirAll(filepath.Dir(mark), 0o755), os.WriteFile(mark, nil, 0o600)); err != nil {
			return nil, &exit.Failure{Code: exit.IO, Err: err}
		}
	}
	changed, err := s.write()
	if err != nil {
		refused := errors.Is(err, folder.ErrForeign) || errors.Is(err, folder.ErrNoKeys)
		if refused && !pending {
			_ = os.Remove(mark)
		}
		if errors.Is(err, folder.ErrNoKeys) {
			return nil, s.keepFiles()
		}
		if errors.Is(err, folder.ErrForeign) || s.once {
			return nil, &exit.Failure{Code: exit.IO, Err: err}
		}
		s.logf("%v", err)
		return time.After(runRetry), nil
	}
	if (changed || pending) && s.run != "" {
		command := exec.CommandContext(ctx, "sh", "-c", s.run)
		command.Stdout, command.Stderr = s.cmd.ErrOrStderr(), s.cmd.ErrOrStderr()
		if err := command.Run(); err != nil {
			if s.once {
				return nil, &exit.Failure{Code: exit.Error, Err: fmt.Errorf("%s: %w", s.run, err)}
			}
			s.logf("%s: %v. It runs again in %v.", s.run, err, runRetry)
			return time.After(runRetry), nil
		}
	}
	if s.run != "" {
		if err := os.Remove(mark); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, &exit.Failure{Code: exit.IO, Err: err}
		}
	}
	return nil, nil
}

// keepFiles is what happens if the store has no keys at the beginning, and the directory has files: the name of the
// folder may be wrong, or the cluster a new one. Deletions that this process sees are no such case.
func (s *syncer) keepFiles() error {
	if s.began && !s.once {
		s.logf("There are no keys below %q. The files in %s stay as they are until there are some.", s.prefix, s.dir)
		return nil
	}
	return &exit.Failure{
		Code: exit.NotFound,
		Err:  fmt.Errorf("there are no keys below %q, and %s has files of an earlier run, which stay as they are", s.prefix, s.dir),
		Hint: "If the folder and the cluster are the right ones, delete the files yourself.",
	}
}

// markFile is the file that exists while the command has to run.
func (s *syncer) markFile() string {
	if s.dir != "" {
		return filepath.Join(s.dir, ".kvorum-run")
	}
	file := s.templates[0].file
	return filepath.Join(filepath.Dir(file), "."+filepath.Base(file)+".kvorum-run")
}

// write makes the files equal to the keys, and reports whether that has changed any.
func (s *syncer) write() (changed bool, err error) {
	if s.dir != "" {
		keys := folder.Folder{Revision: s.keys.Revision, Prefix: s.prefix, Keys: maps.Clone(s.keys.Keys)}
		c, err := folder.Write(s.dir, keys, s.written)
		if long := (*folder.LongNames)(nil); errors.As(err, &long) { // all other files must stay current
			if !slices.Equal(long.Keys, s.left) {
				s.logf("%v, so %s left out", err, printer.Plural(len(long.Keys), "key is", "keys are"))
			}
			s.left = long.Keys
			for _, key := range long.Keys {
				delete(keys.Keys, key)
			}
			c, err = folder.Write(s.dir, keys, s.written)
		}
		if err != nil {
			s.written = nil // some files may have changed: compare all the next time
			return false, err
		}
		s.written, s.began = &keys, true
		if c != (folder.Changes{}) {
			changed = true
			s.logf("%s: %s written, %d deleted, revision %d", s.dir, printer.Plural(c.Written, "file", "files"), c.Deleted, s.keys.Revision)
		}
	}
	for _, t := range s.templates {
		replaced, err := t.write(s.keys, s.services)
		if err != nil {
			return changed, err
		}
		if replaced {
			changed = true
			s.logf("%s: written, revision %d", t.file, s.keys.Revision)
		}
	}
	return changed, nil
}
