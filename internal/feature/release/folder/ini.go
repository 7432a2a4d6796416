package folder

import (
	"errors"
	"regexp"
	"strings"
)

var (
	iniSection   = regexp.MustCompile(`^\[([^\]]+)\]\s*(?:[;#].*)?$`)
	iniQuoted    = regexp.MustCompile(`^(?:"([^"]*)"|'([^']*)')\s*(?:[;#].*)?$`)
	iniComment   = regexp.MustCompile(`\s[;#]`)
	iniBackslash = regexp.MustCompile(`\\(?:[bnrst"\\]|$)`)
	iniReference = regexp.MustCompile(`%[%(]|\$\{`)
)

// An iniReader reads what the INI dialects of Python, PHP, MySQL and Git have in common. It rejects or reports the
// lines on which they disagree.
type iniReader struct {
	lines       []string
	ambiguities *ambiguities
}

// parseINI returns a tree in which each section is a mapping.
func parseINI(text string, ambiguities *ambiguities) (*node, error) {
	r := iniReader{splitLines(text), ambiguities}
	root := &node{kind: mapping}
	section, sections := root, map[string]*node{}
	title, seen := "", map[[2]string]bool{} // sections and names in lower case
	for i := 0; i < len(r.lines); i++ {
		line := strings.TrimSpace(r.lines[i])
		if isINIComment(line) {
			continue
		}
		if header := iniSection.FindStringSubmatch(line); header != nil {
			title = strings.TrimSpace(header[1])
			if section = sections[title]; section == nil {
				section = &node{line: i + 1, kind: mapping}
				sections[title], root.fields = section, append(root.fields, field{title, section})
			}
			continue
		}
		setting, last, err := r.setting(i)
		if err != nil {
			return nil, err
		}
		folded := [2]string{strings.ToLower(title), strings.ToLower(setting.name)}
		ambiguities.addIf(seen[folded], iniCase, i+1)
		seen[folded], section.fields, i = true, append(section.fields, setting), last
	}
	if defaults := sections["DEFAULT"]; defaults != nil {
		ambiguities.addIf(len(sections) > 1 && len(defaults.fields) > 0, iniDefaults, defaults.line)
	}
	return root, nil
}

// setting reads the setting that begins at an index of r.lines, and returns the index of its last line.
func (r iniReader) setting(first int) (_ field, last int, err error) {
	line, n := strings.TrimSpace(r.lines[first]), &node{line: first + 1}
	name, value := line, ""
	at := strings.IndexByte(line, '=')
	if colon := strings.IndexByte(line, ':'); at < 0 || (0 <= colon && colon < at && isBlankByte(line[colon+1])) {
		at = colon
	}
	if at >= 0 {
		name, value = line[:at], line[at+1:]
	}
	r.ambiguities.addIf(trimsUnicodeSpace(r.lines[first], name, value), unicodeSpace, n.line)
	switch name = strings.TrimSpace(name); {
	case strings.HasPrefix(line, "!include"):
		return field{}, 0, n.errorf("!include and !includedir are not supported: remove the line, and apply the " +
			"included files separately")
	case name == "" || name[0] == '[' || (at < 0 && strings.ContainsAny(name, " \t")):
		return field{}, 0, n.errorf("expected [section] or name = value")
	}
	r.ambiguities.addIf(at < 0, iniFlag, n.line)
	r.ambiguities.addIf(strings.Contains(name, ":"), iniColon, n.line)
	r.ambiguities.addIf(strings.ContainsAny(name, ";#"), iniCommentKept, n.line)
	if n.text, err = r.value(value, n.line); err != nil {
		return field{}, 0, n.errorf("%w", err)
	}

	// Lines that are indented further continue the value.
	parts, indent, last := []string{n.text}, indentOf(r.lines[first]), first
	for i := first + 1; i < len(r.lines); i++ {
		more := strings.TrimSpace(r.lines[i])
		if isINIComment(more) {
			continue
		}
		if indentOf(r.lines[i]) <= indent {
			break
		}
		looksLikeSetting := n.text != "" && strings.Contains(more, "=")
		if at < 0 || iniSection.MatchString(more) || looksLikeSetting {
			return field{}, 0, (&node{line: i + 1}).errorf("this line may be a setting or continue the previous " +
				"value: indent all settings of a section equally")
		}
		r.ambiguities.addIf(true, iniContinued, i+1)
		parts, last = append(parts, more), i
	}
	n.text = strings.TrimPrefix(strings.Join(parts, "\n"), "\n")
	return field{name, n}, last, nil
}

// value reads the text after the name on one line.
func (r iniReader) value(raw string, line int) (string, error) {
	value := strings.TrimSpace(raw)
	r.ambiguities.addIf(iniBackslash.MatchString(value), iniEscape, line)
	r.ambiguities.addIf(iniReference.MatchString(value), notExpanded, line)
	if quoted := iniQuoted.FindStringSubmatch(value); quoted != nil {
		r.ambiguities.addIf(true, iniUnquoted, line)
		return quoted[1] + quoted[2], nil
	}
	if iniComment.MatchString(raw) {
		return "", errors.New("the text after ; or # may be a comment or part of the value: " +
			"put the value in quotes, or move the comment to its own line")
	}
	if strings.HasSuffix(value, ` \`) {
		return "", errors.New(`the final \ may continue the line or be part of the value: ` +
			"join the lines, or use quotes")
	}
	r.ambiguities.addIf(strings.Contains(value, `"`), iniQuoteKept, line)
	r.ambiguities.addIf(strings.ContainsAny(value, ";#"), iniCommentKept, line)
	return value, nil
}

func isINIComment(line string) bool { return line == "" || line[0] == ';' || line[0] == '#' }

func isBlankByte(c byte) bool { return c == ' ' || c == '\t' || c == '\f' }

func indentOf(line string) int { return len(line) - len(strings.TrimLeft(line, " \t")) }
