package config

import (
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/kvorum/kvorum/internal/system/datadir"
)

// etcd ignores all flags and variables if it has a configuration file, while kvorum merges them. A systemd unit may set
// variables that never had an effect on etcd, and that would make its replacement serve another, empty directory.

// compareWithEtcd notes an error if this is the first start, the file leads to etcd's data, and a flag or variable that
// etcd ignored changes a setting. It is a note, since it must stop only a server, not the commands that read its settings.
func (p *parser) compareWithEtcd(s *Server, file string, overrides []given) {
	if !slices.ContainsFunc(overrides, p.isIgnoredByEtcd) || !datadir.IsNew(s.DataDir) {
		return
	}
	etcd, called := new(Server), "kvorum"
	if s.EtcdLayout {
		called = "etcd"
	}
	q := newParser(etcd, nil, called)
	q.home, q.address, q.named, q.clearByDefault = p.home, p.address, p.named, p.clearByDefault
	if q.readFile(file) != nil {
		return
	}
	_ = q.merge(etcd, slices.DeleteFunc(slices.Clone(overrides), p.isIgnoredByEtcd)) // the valid settings are still compared
	dir := etcd.DataDir
	if !q.isGiven("data-dir") {
		dir = etcd.Name + ".etcd"
	}
	changes := Changes(etcd, s)
	if len(changes) == 0 || !datadir.HasEtcdData(dir) {
		return
	}

	var settings, sources []string
	for _, c := range changes {
		settings = append(settings, c.Name)
	}
	for _, g := range overrides {
		name := g.name
		if old := legacies[name]; old.flag != "" {
			name = old.flag
		} else if old.gate != "" {
			name = "feature-gates"
		}
		if p.isIgnoredByEtcd(g) && slices.Contains(settings, name) {
			sources = append(sources, g.from)
		}
	}
	if len(sources) > 0 {
		p.note(slog.LevelError, "etcd has data in %s, and reads only %s, but kvorum would also apply %s. That changes %s. "+
			"Remove %[3]s from the service or the command. To change a setting on purpose, edit the file, or set its KVORUM_ variable",
			dir, file, strings.Join(sources, ", "), strings.Join(settings, ", "))
	}
}

// isIgnoredByEtcd reports whether a flag or variable may date from the time of etcd. The others were added for kvorum.
func (p *parser) isIgnoredByEtcd(g given) bool {
	own := slices.ContainsFunc(p.rows(), func(row setting) bool { return row.name == g.name && row.own })
	return g.rank != rankVariable && g.name != "config-file" && !own
}

// isUnusedUnitDefault reports whether g is the data directory that kvorum's systemd units set below their StateDirectory,
// and was never created. A configuration file may then override it. An installation that has used it keeps it.
func isUnusedUnitDefault(g given, env []string) bool {
	state, name := filepath.Dir(g.text), filepath.Base(g.text)
	inUnit := filepath.Base(state) == "kvorum" && slices.Contains(env, "STATE_DIRECTORY="+state)
	if g.from != "ETCD_DATA_DIR" || !inUnit || !slices.Contains([]string{"default", "witness"}, name) {
		return false
	}
	_, err := os.Lstat(g.text)
	return errors.Is(err, fs.ErrNotExist)
}
