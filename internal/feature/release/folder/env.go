package folder

import (
	"bufio"
	"fmt"
	"regexp"
	"strconv"
	"strings"
)

// Prefixes of the comment lines that hold the metadata of a .env export.
const (
	envRevision = "# revision: "
	envKey      = "# key: "
	envPrefix   = "# prefix: "
)

var (
	variableName = regexp.MustCompile(`^[A-Za-z_][A-Za-z0-9_]*$`)
	plainValue   = regexp.MustCompile(`^[A-Za-z0-9_./:@%+=,-]*$`)
	reference    = regexp.MustCompile(`\$\{[^}]*\}`) // python-dotenv expands it within any quotes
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
	if name == "" || (name[0] >= '0' && name[0] <= '9') {
		name = "_" + name
	}
	return name
}

// quoteVariable returns a value as a shell must read it, and whether Node and python-dotenv then read the same.
//
// Only a shell removes all the escapes that it needs within double quotes, so those are a last resort. Within single quotes,
// python-dotenv alone takes a backslash for an escape, if another one or the closing quote follows.
func quoteVariable(value string) (quoted string, portable bool) {
	switch escaped := inQuotes.Replace(value); {
	case plainValue.MatchString(value):
		return value, true
	case escaped == value:
		return `"` + value + `"`, true
	case strings.Contains(value, "'"), strings.Contains(value, `\\`), strings.HasSuffix(value, `\`):
		return `"` + escaped + `"`, false
	}
	return "'" + value + "'", !reference.MatchString(value)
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
		value, _ = quoteVariable(value)
		fmt.Fprintf(out, "%s=%s\n", name, value)
	}
	return nil
}
