package syncdir

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/pelletier/go-toml/v2"

	"github.com/kvorum/kvorum/internal/cli/clientcmd/child"
	"github.com/kvorum/kvorum/internal/cli/clientcmd/syncdir/render"
	"github.com/kvorum/kvorum/internal/feature/release"
	"github.com/kvorum/kvorum/internal/system/durable"
	"github.com/kvorum/kvorum/internal/system/readonce"
	"github.com/kvorum/kvorum/internal/system/textfile"
)

// A resource is the table "template" in one of confd's resource files.
type resource struct {
	Src, Dest, Prefix  string
	Keys               []string
	Mode, Owner, Group string
	UID, GID           *int
	Check              string `toml:"check_cmd"`
	Reload             string `toml:"reload_cmd"`
}

// resourceFiles returns the resource files below dir/conf.d, in the order of their names.
func resourceFiles(dir string) (names []string, err error) {
	// The separator makes WalkDir follow a link at the top.
	top := filepath.Join(dir, "conf.d") + string(filepath.Separator)
	err = filepath.WalkDir(top, func(name string, e fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case e.IsDir() && strings.HasPrefix(e.Name(), ".."): // a Kubernetes volume has each file there again
			return fs.SkipDir
		case !e.IsDir() && filepath.Ext(name) == ".toml":
			names = append(names, name)
		}
		return nil
	})
	return names, err
}

// readResources creates a job for each resource file. As in confd, a template that cannot be parsed does not stop the
// other resources.
func (s *syncer) readResources(c confdSettings) error {
	s.resources = resourceTexts(s.confd)
	names, err := resourceFiles(s.confd)
	if err != nil {
		return err
	}
	if len(names) == 0 {
		return fmt.Errorf("%s contains no *.toml files", filepath.Join(s.confd, "conf.d"))
	}
	writers := map[string]string{}
	var invalid []error
	for _, name := range names {
		var content struct{ Template resource }
		unknown, err := readTOML(name, &content)
		if err != nil {
			return err
		}
		warnf := s.warnAbout(name)
		if len(unknown) > 0 {
			warnf("ignoring %s", strings.Join(unknown, ", "))
		}
		r := content.Template
		r.Prefix = cmp.Or(c.Prefix, r.Prefix)
		if c.SyncOnly || c.Noop {
			r.Check, r.Reload = "", ""
		}
		f := &file{name: r.Dest, noop: c.Noop}
		f.template = render.Template{File: filepath.Join(s.confd, "templates", r.Src), Confd: true}
		j, err := r.job(f, warnf)
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		if err := f.template.Check(); err != nil {
			j.invalid, invalid = true, append(invalid, fmt.Errorf("%s: %w", name, err))
		}
		dest := filepath.Clean(r.Dest)
		if other := writers[dest]; other != "" {
			return fmt.Errorf("%s and %s both write %s", other, name, dest)
		}
		s.jobs, writers[dest] = append(s.jobs, j), name
	}
	if len(invalid) == len(names) {
		return errors.Join(invalid...)
	}
	return nil
}

// resourceTexts returns the content of the resource files that can be read, by name.
func resourceTexts(dir string) map[string]string {
	texts := map[string]string{}
	names, _ := resourceFiles(dir)
	for _, name := range names {
		if text, err := readonce.File(name); err == nil {
			texts[name] = string(text)
		}
	}
	return texts
}

// watchResources warns when resource files change, which confd reads again at each interval.
func (s *syncer) watchResources(ctx context.Context) {
	for last := s.resources; ; {
		select {
		case <-ctx.Done():
			return
		case <-time.After(retryInterval):
		}
		if now := resourceTexts(s.confd); !maps.Equal(now, last) {
			last = now
			s.warnAbout(filepath.Join(s.confd, "conf.d"))("the resource files have changed; restart sync to use them")
		}
	}
}

// warnAbout returns a function that logs warnings about a file.
func (s *syncer) warnAbout(name string) logFunc {
	return func(format string, args ...any) { s.logf("Warning: %s: %s.", name, fmt.Sprintf(format, args...)) }
}

// readTOML decodes a file, and returns the names of the fields that into does not have.
func readTOML(name string, into any) (unknown []string, err error) {
	text, err := readonce.File(name)
	if err != nil {
		return nil, err
	}
	err = toml.NewDecoder(bytes.NewReader(textfile.Decode(text))).DisallowUnknownFields().Decode(into)
	if missing, ok := errors.AsType[*toml.StrictMissingError](err); ok {
		for _, field := range missing.Errors {
			unknown = append(unknown, strings.Join(field.Key(), "."))
		}
		return unknown, nil
	}
	if syntax, ok := errors.AsType[*toml.DecodeError](err); ok {
		line, _ := syntax.Position()
		name += ":" + strconv.Itoa(line)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return nil, nil
}

func (r resource) job(f *file, warnf logFunc) (*job, error) {
	if r.Src == "" || r.Dest == "" {
		return nil, errors.New("the table [template] must have src and dest")
	}
	j := &job{outputs: []output{f}, check: r.Check, reload: r.Reload}
	if root := path.Join("/", r.Prefix); root != "/" {
		j.root = root
	}
	for _, key := range r.Keys {
		j.prefixes = append(j.prefixes, path.Join("/", r.Prefix, key))
	}
	j.selected, j.prefixes = j.prefixes, release.Outermost(j.prefixes)
	var err error
	if f.access, err = r.access(warnf); err != nil {
		return nil, err
	}
	_, err = child.CheckCommand(r.Check, "")
	return j, err
}

func (r resource) access(warnf logFunc) (durable.Replacer, error) {
	a, err := parseAccess(r.Mode, r.Owner, r.Group)
	if err == nil && r.Mode != "" && r.Mode[0] != '0' {
		warnf("the mode %s is read as an octal number, but confd reads it as a decimal one", r.Mode)
	}
	if r.UID != nil && *r.UID >= 0 {
		a.UID = r.UID
	}
	if r.GID != nil && *r.GID >= 0 {
		a.GID = r.GID
	}
	// confd ignores an owner that it may not set, and resource files rely on that.
	if uid := os.Geteuid(); uid != 0 {
		groups, _ := os.Getgroups()
		if a.UID != nil && *a.UID != uid {
			warnf("only root can set the owner %d", *a.UID)
			a.UID = nil
		}
		if a.GID != nil && *a.GID != os.Getegid() && !slices.Contains(groups, *a.GID) {
			warnf("only root can set the group %d", *a.GID)
			a.GID = nil
		}
	}
	return a, err
}
