package config

import (
	"fmt"
	"log/slog"
	"slices"
	"strings"
)

// readVariables returns the settings in KVORUM_* and ETCD_*, in ascending rank. For other variables, see unknown.
func (p *parser) readVariables(env []string) []given {
	rows := make(map[string]*setting) // nil for a flag that is not in the table
	for _, name := range p.names() {
		rows[name] = nil
	}
	for _, row := range p.rows() {
		rows[row.name] = &row
	}
	var all []given
	for _, prefix := range []struct {
		text string
		rank int
	}{{"ETCD_", rankEtcdVariable}, {"KVORUM_", rankVariable}} {
		for _, pair := range sortedVariables(env) {
			variable, text, _ := strings.Cut(pair, "=")
			key, ok := strings.CutPrefix(variable, prefix.text)
			if !ok || text == "" {
				continue
			}
			name := strings.ToLower(strings.ReplaceAll(key, "_", "-"))
			row, known := rows[name]
			forOtherProgram := !known && isForeign(key)
			forClient := prefix.rank == rankVariable && slices.Contains(clientVariables, key)
			switch {
			case forOtherProgram || forClient:
			case !known:
				p.unknown("unknown environment variable "+variable, p.meantVariable(prefix.text, name), p.suggestVariable(prefix.text, name))
			case prefix.rank == rankEtcdVariable && row != nil && row.own && !p.acceptForeign(row, variable, text):
			default:
				if row == nil || !row.secret {
					p.warnShellSyntax(variable, text)
				}
				all = append(all, given{name: name, text: text, from: variable, rank: prefix.rank})
			}
		}
	}
	return all
}

// sortedVariables returns the variables by name. Of several with one name, the last wins.
func sortedVariables(env []string) []string {
	env = slices.Clone(env)
	slices.SortStableFunc(env, func(a, b string) int {
		a, _, _ = strings.Cut(a, "=")
		b, _, _ = strings.Cut(b, "=")
		return strings.Compare(a, b)
	})
	return env
}

// acceptForeign reports whether a variable ETCD_* gives a setting that etcd does not have. Programs that use etcd have
// variables such as ETCD_HOST, ETCD_JOIN or ETCD_BACKUP_INTERVAL of their own, which must never stop or change a server. The
// first two contain addresses, as the settings do, so they are always ignored.
func (p *parser) acceptForeign(row *setting, variable, text string) bool {
	own := "KVORUM_" + strings.TrimPrefix(variable, "ETCD_")
	if isUsedByOthers(row.name) {
		text := fmt.Sprintf("%s is ignored, because other programs use this name: for --%s, set %s",
			variable, row.name, own)
		p.notes = append(p.notes, Note{Level: slog.LevelWarn, Text: text})
		return false
	}
	err := row.value.set(text) // apply sets it again
	if err != nil {
		p.note(slog.LevelWarn, "%s is ignored, because it is not an etcd setting and not valid for --%s: use %s instead", variable, row.name, own)
		return false
	}
	p.note(slog.LevelWarn, "%s sets --%s, which etcd does not have: prefer %s", variable, row.name, own)
	return true
}

// warnShellSyntax warns about shell syntax in a value, which systemd and container runtimes pass on literally.
func (p *parser) warnShellSyntax(variable, text string) {
	what := ""
	switch first := text[0]; {
	case first == '"' || first == '\'':
		what = "begins with a quotation mark, which is part of the value: delete it"
	case strings.Contains(text, " #"):
		what = "contains \" #\": the text after it is part of the value, not a comment"
	}
	if what != "" {
		p.note(slog.LevelWarn, "%s=%s %s", variable, hidePasswords(text), what)
	}
}

// suggestVariable returns ": did you mean X?" for the name of a setting.
func (p *parser) suggestVariable(prefix, name string) string {
	var known []string
	for _, one := range p.names() {
		known = append(known, variableOf(prefix, one))
	}
	return suggest(variableOf(prefix, name), known)
}

// meantVariable returns the variable that an unknown one nearly matches, or "".
func (p *parser) meantVariable(prefix, name string) string {
	meant := nearlyMatching(name, p.names())
	if meant == "" || (prefix == "ETCD_" && isUsedByOthers(meant)) {
		return ""
	}
	return variableOf(prefix, meant)
}

func variableOf(prefix, name string) string {
	return prefix + strings.ToUpper(strings.ReplaceAll(name, "-", "_"))
}

// isUsedByOthers reports whether other programs use the ETCD_ variable of a setting, or its plural, for addresses.
func isUsedByOthers(name string) bool { return name == "host" || name == "join" }

// clientVariables are the command-line client's variables that are not server settings.
var clientVariables = []string{
	"ENDPOINTS", "DIAL_TIMEOUT", "COMMAND_TIMEOUT", "KEEPALIVE_TIME", "KEEPALIVE_TIMEOUT", "MAX_RECV_BYTES",
	"CERT", "KEY", "CACERT", "INSECURE_TRANSPORT", "INSECURE_SKIP_TLS_VERIFY", "INSECURE_DISCOVERY",
	"USER", "PASSWORD", "AUTH_JWT_TOKEN", "WRITE_OUT", "HEX", "CONFIRM",
}

// isForeign reports whether a variable is not meant as a setting: Kubernetes sets
// ETCD_PORT and the like in pods next to a service called "etcd", and container
// images set ETCD_VERSION.
func isForeign(key string) bool {
	switch key {
	case "VERSION", "UNSUPPORTED_ARCH", "PORT", "SERVICE_HOST", "SERVICE_PORT":
		return true
	}
	return strings.HasPrefix(key, "PORT_") || strings.HasPrefix(key, "SERVICE_PORT_")
}
