package config

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"regexp"
	"strings"

	"github.com/kvorum/kvorum/internal/system/configerr"
)

// Report is what can be said about settings before a server starts.
type Report struct {
	Settings []Effective
	Notes    []Note
	Errors   []string // each on one line, with its remedy

	server *Server
	locate func(string) string
}

// DataDir returns the data directory of the server.
func (r *Report) DataDir() string { return r.server.DataDir }

// CheckBootstrap adds the errors that only a server without data reports.
func (r *Report) CheckBootstrap(ctx context.Context) {
	if s := r.server; len(r.Errors) > 0 || len(s.Join) > 0 || s.Discovery.SRV != "" || s.Discovery.Token != "" {
		return
	}
	if err := r.server.CheckBootstrap(ctx); err != nil {
		r.Errors = append(r.Errors, r.locate(strings.TrimPrefix(err.Error(), "config: ")))
	}
}

// Rehearse runs a check on the settings, unless they have errors. Its results name their places, as Errors do. The errors that
// would occur on any machine are added to Errors, and the others are returned, together with a failure of all backups.
func (r *Report) Rehearse(check func(*Server) configerr.Found) (local []string, backups string) {
	if len(r.Errors) > 0 {
		return nil, ""
	}
	found := check(r.server)
	for _, err := range found.Start {
		if text := r.locate(strings.Replace(err.Error(), "listen: ", "", 1)); configerr.IsAnywhere(err) {
			r.Errors = append(r.Errors, text)
		} else {
			local = append(local, text)
		}
	}
	if found.Backups != nil {
		backups = r.locate(found.Backups.Error())
	}
	return local, backups
}

// Effective is the value of a setting that a server uses. Secrets are hidden.
type Effective struct {
	Name   string `json:"name"`
	Value  any    `json:"value"`
	Source string `json:"source"`         // default, file, environment or flag
	From   string `json:"from,omitempty"` // FILE:LINE, or the name of the variable or flag

	Live  bool `json:"-"` // it can be changed while a server runs
	Equal bool `json:"-"` // it should be the same on all members of a cluster
	Own   bool `json:"-"` // etcd has no such setting
}

// Effective returns all settings in the order of the help text.
func (s *Server) Effective() (all []Effective) {
	for _, row := range rows(settings(s)) {
		e := Effective{Name: row.name, Value: row.value.show(), Source: "default", Live: row.live, Equal: row.equal, Own: row.own}
		if g, ok := s.given[row.name]; ok {
			e.Source, e.From = g.source(), g.place()
		}
		e.Value = withoutPasswords(e.Value)
		if row.secret && e.Value != "" {
			e.Value = hiddenSecret
		}
		all = append(all, e)
	}
	return all
}

// IsSet reports whether a flag, a variable or a file gives a setting, even if it repeats the default.
func (s *Server) IsSet(name string) bool {
	_, ok := s.given[name]
	return ok
}

// HasDataDir reports whether a flag, a variable or a file names the data directory. An empty value selects the default.
func (s *Server) HasDataDir() bool { return s.given["data-dir"].text != "" }

// File returns the path of the configuration file, or "".
func (s *Server) File() string { return s.given["config-file"].text }

// Source returns where a setting is given: FILE:LINE, or the name of the variable or flag.
func (s *Server) Source(name string) string {
	if g, ok := s.given[name]; ok {
		return g.place()
	}
	return "--" + name
}

// Inspect parses settings as Parse does. Errors and notes name the line of the file or the variable
// that they are about. The error is ErrHelp or ErrVersion.
func Inspect(args, env []string, called string) (Report, error) {
	s := new(Server)
	p := newParser(s, env, called)
	p.clearByDefault = called == "etcd"
	err := p.parse(s, args, env)
	if errors.Is(err, ErrHelp) || errors.Is(err, ErrVersion) {
		return Report{}, err
	}
	r := Report{server: s, locate: p.locate}
	for _, e := range flatten(err) {
		r.Errors = append(r.Errors, p.locate(strings.TrimPrefix(e.Error(), "config: ")))
	}
	for _, n := range p.notes {
		n.Text = p.locate(n.Text)
		if n.Level >= slog.LevelError {
			r.Errors = append(r.Errors, n.Text)
		} else {
			r.Notes = append(r.Notes, n)
		}
	}
	r.Settings = s.Effective()
	return r, nil
}

// flatten returns the errors that errors.Join has joined.
func flatten(err error) (all []error) {
	joined, ok := err.(interface{ Unwrap() []error })
	switch {
	case err == nil:
		return nil
	case !ok:
		return []error{err}
	}
	for _, e := range joined.Unwrap() {
		all = append(all, flatten(e)...)
	}
	return all
}

func (g given) source() string {
	switch g.rank {
	case rankFile:
		return "file"
	case rankFlag:
		return "flag"
	}
	return "environment"
}

// place returns where the value is given. from contains the key of a file too.
func (g given) place() string {
	if g.rank == rankFile {
		return g.from[:strings.LastIndex(g.from, ": ")]
	}
	return g.from
}

// hiddenSecret replaces passwords and tokens.
const hiddenSecret = "(hidden)"

var mentionedFlag = regexp.MustCompile(`--([a-z0-9][a-z0-9-]*)`)

// locate adds the places of the settings that a text mentions, unless they are flags or the text
// contains them.
func (p *parser) locate(text string) string {
	var places []string
	seen := make(map[string]bool)
	for _, m := range mentionedFlag.FindAllStringSubmatch(text, -1) {
		g, ok := p.given[m[1]]
		if !ok || g.rank == rankFlag || seen[m[1]] || strings.Contains(text, g.place()) {
			continue
		}
		seen[m[1]] = true
		places = append(places, fmt.Sprintf("%s: %s", m[1], g.place()))
	}
	if len(places) == 0 {
		return text
	}
	return text + " (" + strings.Join(places, ", ") + ")"
}

// withoutPasswords applies hidePasswords to the value of a setting, as show returns it.
func withoutPasswords(value any) any {
	switch v := value.(type) {
	case string:
		return hidePasswords(v)
	case []string:
		hidden := make([]string, len(v))
		for i, one := range v {
			hidden[i] = hidePasswords(one)
		}
		return hidden
	}
	return value
}
