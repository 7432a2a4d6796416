package folder

import (
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
)

var (
	// envName matches the text before =. Unlike a shell, Docker and dotenv also accept dots and hyphens in names.
	envName      = regexp.MustCompile(`^(?:export[ \t]+)?([A-Za-z_][\w.-]*)$`)
	envComment   = regexp.MustCompile(`[ \t]#`)
	envEscaped   = regexp.MustCompile(`(?s)\\.`)
	envExpansion = regexp.MustCompile("\\$[\\w{(\\[@*#?$!-]|`")
	envSpecial   = regexp.MustCompile(`[\s;&|<>()'"\\#]|(?:^|:)~`)
)

// envNotes is what the comments of an export say about the variables that follow.
type envNotes struct {
	prefix string
	key    *string // the original key of the next variable, or nil
}

// readEnv reads a file of variables as a shell does, but without any expansion. titled means that it is an export.
func (d *Document) readEnv(text string, titled bool, ambiguities *ambiguities) error {
	rest := strings.ReplaceAll(text, "\r\n", "\n")
	if !strings.Contains(strings.TrimSuffix(rest, "\n"), "\n") { // lines may end with CR
		rest = strings.ReplaceAll(rest, "\r", "\n")
	}
	var notes envNotes
	for line := 1; rest != ""; {
		first, after, _ := strings.Cut(rest, "\n")
		var err error
		if first = strings.TrimSpace(first); first != "" && first[0] != '#' {
			after, err = d.readVariable(rest, &notes, func(applies bool, d ambiguity) { ambiguities.addIf(applies, d, line) })
		} else if commentErr := d.readEnvComment(first, &notes); titled {
			err = commentErr // outside an export, malformed metadata is an ordinary comment
		}
		if err != nil {
			return fmt.Errorf("line %d: %w", line, err)
		}
		line, rest = line+strings.Count(rest[:len(rest)-len(after)], "\n"), after
	}
	return nil
}

func (d *Document) readEnvComment(comment string, notes *envNotes) error {
	if quoted, found := strings.CutPrefix(comment, envPrefix); found && strings.HasPrefix(quoted, `"`) {
		notes.prefix = strings.Trim(quoted, `"`)
	} else if quoted, found := strings.CutPrefix(comment, envKey); found && strings.HasPrefix(quoted, `"`) {
		key, err := strconv.Unquote(quoted)
		if err != nil {
			return fmt.Errorf("expected the name of a key in quotes, got %q", quoted)
		}
		notes.key = &key
	} else if number, found := strings.CutPrefix(comment, envRevision); found {
		revision, err := strconv.ParseInt(number, 10, 64)
		if err != nil {
			return fmt.Errorf("revision %q is not a number", number)
		}
		d.Revision = revision
	}
	return nil
}

// readVariable reads the assignment at the beginning of text, and returns the text after its last line.
func (d *Document) readVariable(text string, notes *envNotes, warnIf func(bool, ambiguity)) (rest string, err error) {
	first, _, _ := strings.Cut(text, "\n")
	left, typed, found := strings.Cut(first, "=")
	assignment := envName.FindStringSubmatch(strings.TrimSpace(left))
	if assignment == nil || !found {
		return "", fmt.Errorf("expected NAME=value, got %q", strings.TrimSpace(first))
	}
	name, raw := assignment[1], text[len(left)+1:]

	var value string
	if quoted := strings.TrimLeft(raw, " \t"); quoted != "" && (quoted[0] == '"' || quoted[0] == '\'') {
		if value, rest, err = quotedEnvValue(quoted, warnIf); err != nil {
			return "", err
		}
	} else {
		_, rest, _ = strings.Cut(raw, "\n")
		if comment := envComment.FindStringIndex(typed); comment != nil {
			typed = typed[:comment[0]]
		}
		value = strings.TrimSpace(typed)
		warnIf(trimsUnicodeSpace(typed), unicodeSpace)
		warnIf(envExpansion.MatchString(value), notExpanded)
		warnIf(!envExpansion.MatchString(value) && envSpecial.MatchString(value), envUnquoted)
	}
	// A shell reads "A= b" as an empty variable and a command. It rejects "A = b", on which other readers agree.
	warnIf(value != "" && isBlankByte(raw[0]) && strings.HasSuffix(left, name), envUnquoted)

	if notes.key != nil && notes.prefix+variableOf(*notes.key) == name { // the comment may be left from a removed line
		name = *notes.key
	}
	notes.key = nil
	return rest, d.add(name, Entry{Value: []byte(value)})
}

// quotedEnvValue reads a value in quotes, which may have several lines, and returns the text after its last line.
func quotedEnvValue(text string, warnIf func(bool, ambiguity)) (value, rest string, err error) {
	quote, end := text[0], 1
	for ; end < len(text) && text[end] != quote; end++ {
		if quote == '"' && text[end] == '\\' {
			end++
		}
	}
	if end >= len(text) {
		return "", "", errors.New("the closing quote is missing")
	}
	more, rest, _ := strings.Cut(text[end+1:], "\n")
	warnIf(strings.HasPrefix(more, "#"), envUnquoted)
	warnIf(trimsUnicodeSpace(more) && !strings.Contains(more, "#"), unicodeSpace)
	if more = strings.TrimSpace(more); more != "" && more[0] != '#' {
		return "", "", fmt.Errorf("unexpected %q after the closing quote: put the whole value in quotes", more)
	}
	value = text[1:end]
	if quote == '\'' {
		return value, rest, nil
	}
	warnIf(envExpansion.MatchString(envEscaped.ReplaceAllString(value, " ")), notExpanded)
	return envEscaped.ReplaceAllStringFunc(value, func(escape string) string {
		warnIf(strings.ContainsAny(escape, "nrt\n"), envEscape)
		switch escape[1] {
		case 'n':
			return "\n"
		case '"', '\\', '$', '`':
			return escape[1:]
		}
		return escape
	}), rest, nil
}
