package syncdir

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/pelletier/go-toml/v2"

	"github.com/kvorum/kvorum/ctl/internal/syncdir/internal/render"
	"github.com/kvorum/kvorum/internal/folder"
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

// readConfd returns a job for each resource file below dir/conf.d, in the order of their names. A prefix that is
// given, or else the one in dir/confd.toml, overrides those of the resources.
func readConfd(dir, prefix string, logf logFunc) (jobs []*job, err error) {
	var settings struct{ Prefix string }
	if _, err := readTOML(filepath.Join(dir, "confd.toml"), &settings); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	resources, writers := filepath.Join(dir, "conf.d"), map[string]string{}
	// The separator makes WalkDir follow a link at the top.
	err = filepath.WalkDir(resources+string(filepath.Separator), func(name string, e fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case e.IsDir() && strings.HasPrefix(e.Name(), ".."): // a Kubernetes volume has each file there again
			return fs.SkipDir
		case e.IsDir() || filepath.Ext(name) != ".toml":
			return nil
		}
		var content struct{ Template resource }
		unknown, err := readTOML(name, &content)
		if err != nil {
			return err
		}
		warnf := func(format string, args ...any) { logf("Warning: %s: %s.", name, fmt.Sprintf(format, args...)) }
		if len(unknown) > 0 {
			warnf("ignoring %s", strings.Join(unknown, ", "))
		}
		r := content.Template
		r.Prefix = cmp.Or(prefix, settings.Prefix, r.Prefix)
		j, err := r.job(filepath.Join(dir, "templates"), warnf)
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		dest := filepath.Clean(r.Dest)
		if other := writers[dest]; other != "" {
			return fmt.Errorf("%s and %s both write %s", other, name, dest)
		}
		jobs, writers[dest] = append(jobs, j), name
		return nil
	})
	if err == nil && len(jobs) == 0 {
		err = fmt.Errorf("%s contains no *.toml files", resources)
	}
	return jobs, err
}

// readTOML decodes a file, and returns the names of the fields that into does not have.
func readTOML(name string, into any) (unknown []string, err error) {
	text, err := os.ReadFile(name)
	if err != nil {
		return nil, err
	}
	err = toml.NewDecoder(strings.NewReader(strings.TrimPrefix(string(text), "\ufeff"))).
		DisallowUnknownFields().Decode(into)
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

func (r resource) job(templates string, warnf logFunc) (*job, error) {
	if r.Src == "" || r.Dest == "" {
		return nil, errors.New("the table [template] must have src and dest")
	}
	f := &file{name: r.Dest, template: render.Template{File: filepath.Join(templates, r.Src), Confd: true}}
	j := &job{outputs: []output{f}, check: r.Check, reload: r.Reload, confd: true}
	if root := path.Join("/", r.Prefix); root != "/" {
		j.root = root
	}
	for _, key := range r.Keys {
		j.prefixes = append(j.prefixes, path.Join("/", r.Prefix, key))
	}
	j.selected, j.prefixes = j.prefixes, outermost(j.prefixes)
	var err error
	if f.access, err = r.access(warnf); err != nil {
		return nil, err
	}
	if _, err := render.Command(r.Check, ""); err != nil {
		return nil, err
	}
	return j, f.template.Check()
}

func (r resource) access(warnf logFunc) (folder.Access, error) {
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
