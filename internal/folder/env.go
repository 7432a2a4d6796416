package folder

import (
	"bufio"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
)

// The lines of a file of variables that say what its names cannot.
const (
	envRevision = "# revision: "
	envKey      = "# key: "
	envPrefix   = "# prefix: "
)

var (
	variableName = regexp.MustCompile(`^[A-Za-z_][A-Za-z0-9_]*$`)
	envComment   = regexp.MustCompile(`[ \t]#`)
	expansion    = regexp.MustCompile("^[^'].*\\$[{(]|^\\$[{(]|^`")
	plainValue   = regexp.MustCompile(`^[A-Za-z0-9_./:@%+=,-]*$`)
	inQuotes     = strings.NewReplacer(`\`, `\\`, `"`, `\"`, "$", `\$`, "`", "\\`")
)

// variableOf returns the name of the variable for a key.
func variableOf(key string) string {
	name := strings.Map(func(r rune) rune {
		switch {
		case r >= 'a' && r <= 'z':
			return r - 'a' + 'A'
		case r >= 'A' && r <= 'Z', r >= '0' && r <= '9':
			return r
		}
		return '_'
	}, key)
	if name == "" || name[0] >= '0' && name[0] <= '9' {
		name = "_" + name
	}
	return name
}

func (l *List) writeVariables(out *bufio.Writer, form Form) error {
	if form.Title != "" {
		fmt.Fprintf(out, "# %s\n", PrintableLine(form.Title))
	}
	out.WriteString(Folder{Revision: l.Revision, History: l.History}.historyLine())
	if l.Revision > 0 {
		fmt.Fprintf(out, "%s%d\n", envRevision, l.Revision)
	}
	if form.EnvPrefix != "" {
		fmt.Fprintf(out, "%s%q\n", envPrefix, form.EnvPrefix)
	}
	for i := range l.keys {
		key, value := l.name(i), l.value(i)
		name := form.EnvPrefix + variableOf(key)
		if name != key {
			fmt.Fprintf(out, "%s%s\n", envKey, strconv.Quote(key))
		}
		if !plainValue.MatchString(value) {
			value = `"` + inQuotes.Replace(value) + `"`
		}
		fmt.Fprintf(out, "%s=%s\n", name, value)
	}
	return nil
}

func (d *Document) readEnv(text []byte) error {
	f, prefix := &d.Folder, ""
	rest, line := strings.ReplaceAll(string(text), "\r\n", "\n"), 0
	if !strings.Contains(strings.TrimSuffix(rest, "\n"), "\n") { // lines may end with CR
		rest = strings.ReplaceAll(rest, "\r", "\n")
	}
	key, keyed := "", false // of the comment before the next variable
	for rest != "" {
		line++
		now, after, _ := strings.Cut(rest, "\n")
		now = strings.TrimSpace(now)
		failed := func(err error) error { return fmt.Errorf("line %d: %w", line, err) }
		var err error
		if quoted, found := strings.CutPrefix(now, envPrefix); found && strings.HasPrefix(quoted, `"`) {
			prefix = strings.Trim(quoted, `"`)
		} else if quoted, found := strings.CutPrefix(now, envKey); found && strings.HasPrefix(quoted, `"`) {
			if key, err = strconv.Unquote(quoted); err != nil {
				return failed(fmt.Errorf("expected the name of a key in quotes, got %s", quoted))
			}
			keyed = true
		} else if number, found := strings.CutPrefix(now, envRevision); found {
			if f.Revision, err = strconv.ParseInt(number, 10, 64); err != nil {
				return failed(fmt.Errorf("revision %q is not a number", number))
			}
		}
		if now == "" || now[0] == '#' {
			rest = after
			continue
		}
		name, _, found := strings.Cut(now, "=")
		name = strings.TrimSpace(strings.TrimPrefix(name, "export "))
		if !found || !variableName.MatchString(name) {
			return failed(fmt.Errorf("expected NAME=value, got %q", now))
		}
		_, typed, _ := strings.Cut(now, "=")
		if expansion.MatchString(strings.ReplaceAll(strings.TrimSpace(typed), `\$`, "")) {
			d.Warnings.addf("line %d: the value of %.80s is stored as typed; variables and commands are not expanded", line, name)
		}
		value, after, err := envValue(rest[strings.Index(rest, "=")+1:])
		if err != nil {
			return failed(err)
		}
		if !keyed || prefix+variableOf(key) != name { // the comment may be left from a line that was removed
			key = name
		}
		if err := f.add(key, Entry{Value: []byte(value)}); err != nil {
			return failed(err)
		}
		line += strings.Count(rest[:len(rest)-len(after)], "\n") - 1
		rest, keyed = after, false
	}
	return nil
}

// envValue reads a value, which may have several lines in quotes, and returns the text behind
// its last line.
func envValue(raw string) (value, rest string, err error) {
	text := strings.TrimLeft(raw, " \t")
	if text == "" || text[0] != '"' && text[0] != '\'' {
		value, rest, _ = strings.Cut(raw, "\n")
		if comment := envComment.FindStringIndex(value); comment != nil {
			value = value[:comment[0]]
		}
		return strings.TrimSpace(value), rest, nil
	}
	quote := text[0]
	var out strings.Builder
	for i := 1; i < len(text); i++ {
		switch c := text[i]; {
		case c == quote:
			more, rest, _ := strings.Cut(text[i+1:], "\n")
			if more = strings.TrimSpace(more); more != "" && more[0] != '#' {
				return "", "", fmt.Errorf("unexpected %q after the closing quote: put the whole value in quotes", more)
			}
			return out.String(), rest, nil
		case c == '\\' && quote == '"' && i+1 < len(text):
			i++
			switch text[i] {
			case 'n':
				out.WriteByte('\n')
			case '"', '\\', '$', '`':
				out.WriteByte(text[i])
			default:
				out.WriteByte('\\')
				out.WriteByte(text[i])
			}
		default:
			out.WriteByte(c)
		}
	}
	return "", "", errors.New("the closing quote is missing")
}
