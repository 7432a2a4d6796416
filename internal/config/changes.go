package config

import "reflect"

// Change is a setting that differs between two configurations. Secrets are hidden.
type Change struct {
	Name     string
	From, To any
	Live     bool // it can be changed while a server runs
}

// Changes returns the differences in the order of the help text.
func Changes(from, to *Server) (all []Change) {
	after := rows(settings(to))
	for i, row := range rows(settings(from)) {
		c := Change{Name: row.name, From: row.value.show(), To: after[i].value.show(), Live: row.live}
		if reflect.DeepEqual(c.From, c.To) {
			continue
		}
		c.From, c.To = withoutPasswords(c.From), withoutPasswords(c.To)
		if row.secret {
			c.From, c.To = hiddenSecret, hiddenSecret
		}
		all = append(all, c)
	}
	return all
}

// Reloaded returns a copy of s in which the settings that can change while a server runs have the values of next.
func (s *Server) Reloaded(next *Server) *Server {
	merged, given := *s, rows(settings(next))
	for i, row := range rows(settings(&merged)) {
		if row.live {
			reflect.ValueOf(row.value.field).Elem().Set(reflect.ValueOf(given[i].value.field).Elem())
		}
	}
	return &merged
}
