package config

// ParseEmbedded returns the settings of a server within another program. It reads flags
// but no environment variables. The keys of defaults are names of flags.
func ParseEmbedded(flags []string, defaults map[string]string) (*Server, []Note, error) {
	s := new(Server)
	p := newParser(s, nil, "kvorum")
	p.clearByDefault = true
	for _, g := range p.table {
		for i := range g.settings {
			if def, ok := defaults[g.settings[i].name]; ok {
				g.settings[i].def = def
			}
		}
	}
	err := p.parse(s, flags, nil)
	return s, p.notes, err
}
