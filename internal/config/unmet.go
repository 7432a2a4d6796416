package config

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/kvorum/kvorum/internal/system/datadir"
)

// checkUnmet rejects a new member with a setting that cannot take effect, if it would store data in another place
// than the setting asks for. An existing member only gets a warning: its cluster is decided already.
func (p *parser) checkUnmet(s *Server) error {
	var errs []error
	isNew := s.isNew()
	for _, name := range sortedKeys(p.removed) {
		g, old := p.removed[name], legacies[name]
		if isNew && old.matters(s, g) {
			errs = append(errs, fmt.Errorf("config: %s is not supported, and without it this server would bootstrap "+
				"or join a cluster that was not intended: %s", g.from, old.why))
		} else {
			p.note(slog.LevelWarn, "%s has no effect: %s", g.from, old.why)
		}
	}
	if err := CheckBackupURL(s.Backup.To); err != nil {
		// Other programs have a variable ETCD_BACKUP_TO of their own: see acceptForeign.
		if g := p.given["backup-to"]; isNew && !s.Witness && g.rank != rankEtcdVariable {
			errs = append(errs, fmt.Errorf("config: %s: %w", g.from, err))
		} else {
			p.note(slog.LevelWarn, "%s: no backups are made: %v", g.from, err)
		}
	}
	return errors.Join(errs...)
}

// isNew reports whether the settings decide which cluster the server belongs to. They do not if the data directory
// has a member, a request to rejoin, or data of etcd.
func (s *Server) isNew() bool {
	_, noRequest := os.Stat(filepath.Join(datadir.Find(s.DataDir), datadir.Rejoin))
	return !s.hasData() && noRequest != nil && !datadir.HasEtcdData(s.DataDir)
}

// asksForProxy reports whether g asks for a proxy instead of a member.
func asksForProxy(_ *Server, g given) bool { return g.text == "on" || g.text == "readonly" }

// asksForMembers reports whether no supported setting names the other members.
func asksForMembers(s *Server, _ given) bool {
	return len(s.InitialCluster) <= 1 && len(s.Join) == 0 && s.Discovery.Token == "" && s.Discovery.SRV == ""
}

// asksForPeers is asksForMembers for a setting whose variable, such as ETCD_PEERS, belongs to clients.
func asksForPeers(s *Server, g given) bool { return g.rank != rankEtcdVariable && asksForMembers(s, g) }

// asksForFile reports whether g is a flag that names a configuration file, and nothing else names the data directory.
func asksForFile(s *Server, g given) bool {
	_, hasDataDir := s.given["data-dir"]
	return g.rank == rankFlag && g.text != "true" && !hasDataDir
}
