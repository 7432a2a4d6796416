package config

import (
	"fmt"
	"log/slog"
	"strings"
)

// Real files have keys that are not settings, and Kubernetes adds variables to each pod, so an unknown name is only a warning. A name
// that nearly matches a setting is different: its author wants that setting, and without it a new member may serve anonymous clients or
// use another directory. Such a member does not start. One that has data does, because a restart must not turn an old mistake into an
// outage, and doctor reports the name.

// nearlyMatching returns the known name that written nearly matches, or "". Case and separators do not count. Beyond those, a name of up
// to 12 characters may differ in one, and each five more characters permit another difference, up to four. That is stricter than suggest,
// whose wrong guess does no harm.
func nearlyMatching(written string, known []string) (best string) {
	bare := strings.NewReplacer("-", "", "_", "", ".", "", " ", "")
	written = bare.Replace(strings.ToLower(written))
	const differencesMax = 4
	least := differencesMax + 1
	for _, name := range known {
		letters := bare.Replace(name)
		permitted := min(max(1, (len(letters)-3)/5), differencesMax)
		if d := distance(written, letters, least); d < least && d <= permitted {
			best, least = name, d
		}
	}
	return best
}

// unknown handles a name that is not a setting. subject names it and its place. meant is the name that it nearly matches, or "".
// suggestion is the result of suggest.
func (p *parser) unknown(subject, meant, suggestion string) {
	if meant == "" || p.asEtcd {
		p.note(slog.LevelWarn, "%s is ignored%s", subject, suggestion)
		return
	}
	p.misspelt = append(p.misspelt, fmt.Sprintf("%s nearly matches %s", subject, meant))
}

// checkMistakes notes the misspelt names, and the flags with an empty file name, which usually comes from an unset variable of the
// shell. They are notes, since they must stop only a new server, not the commands that read its settings.
func (p *parser) checkMistakes(s *Server, overrides []given) {
	s.misspelt = p.misspelt
	level := slog.LevelWarn
	if s.isNew() {
		level = slog.LevelError
	}
	for _, text := range p.misspelt {
		p.note(level, "%s: correct the name, or remove it", text)
	}
	for _, name := range []string{"config-file", "initial-root-password-file"} {
		empty, named := false, false // An empty flag may override a name on purpose.
		for _, g := range overrides {
			empty, named = empty || (g.name == name && g.text == ""), named || (g.name == name && g.text != "")
		}
		if empty && !named && !p.asEtcd {
			p.note(level, "--%s is empty: name a file, or remove the flag", name)
		}
	}
}

// Misspelt describes each ignored name that nearly matches a setting.
func (s *Server) Misspelt() []string { return s.misspelt }
