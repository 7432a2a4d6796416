package config

import (
	"errors"
	"log/slog"
)

// ParseWitness is Parse for a witness, a member that votes but stores no keys and serves no clients. Its name is
// "witness" unless it is set. Settings for clients have no effect, so that it can be given those of a member.
func ParseWitness(args, env []string, called string) (*Server, []Note, error) {
	s := &Server{Witness: true}
	p := newParser(s, env, called)
	for _, g := range p.table {
		for i := range g.settings {
			switch row := &g.settings[i]; row.name {
			case "name":
				row.def = "witness"
			case "listen-client-urls", "advertise-client-urls":
				row.def = ""
			}
		}
	}
	err := p.parse(s, args, env)
	return s, p.notes, errors.Join(err, s.checkWitness())
}

// dropClientSettings removes the settings that would open a port for clients.
func (p *parser) dropClientSettings() {
	for _, name := range []string{"listen-client-urls", "listen-client-http-urls", "advertise-client-urls"} {
		if p.isGiven(name) {
			delete(p.given, name)
			p.note(slog.LevelInfo, "--%s has no effect: a witness serves no clients", name)
		}
	}
}

func (s *Server) checkWitness() error {
	var errs []error
	if s.Spare > 0 {
		errs = append(errs, errors.New("config: --spare: a witness has no data, so it cannot replace a member"))
	}
	if s.ForceNewCluster {
		errs = append(errs, errors.New("config: --force-new-cluster: a witness has no data: continue with the data directory of a member"))
	}
	if s.InitialClusterState == "auto" {
		errs = append(errs, errors.New("config: --initial-cluster-state=auto: a witness cannot bootstrap a cluster: set only --join"))
	}
	return errors.Join(errs...)
}
