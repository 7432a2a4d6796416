package folder

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf16"
)

const propertyBlanks = " \t\f"

// readProperties reads the format of java.util.Properties. Names keep their dots.
//
// Spring splits such a file into documents at the comments #--- and !---. chosen selects one of those that are not
// empty, counted from 1. With 0, all are merged.
func (d *Document) readProperties(text string, chosen int, ambiguities *ambiguities) error {
	lines := splitLines(text)
	documents, separator := 0, 0 // separator is the line number of a separator since the last property, or 0
	for i := 0; i < len(lines); i++ {
		number, line := i+1, strings.TrimLeft(lines[i], propertyBlanks)
		if comment := strings.TrimRight(lines[i], propertyBlanks); comment == "#---" || comment == "!---" {
			separator = number
		}
		if line == "" || line[0] == '#' || line[0] == '!' {
			continue
		}
		ambiguities.addIf(line == `\`, propertiesBackslash, number)
		var joined strings.Builder
		for (len(line)-len(strings.TrimRight(line, `\`)))%2 == 1 { // an unescaped backslash continues the line
			joined.WriteString(line[:len(line)-1])
			line = ""
			if i+1 < len(lines) {
				i++
				line = strings.TrimLeft(lines[i], propertyBlanks)
			}
		}
		if line = joined.String() + line; line == "" {
			continue
		}
		if documents == 0 || separator != 0 {
			ambiguities.addIf(documents > 0 && chosen == 0, propertiesMerged, separator)
			documents, separator = documents+1, 0
		}
		if chosen != 0 && chosen != documents {
			continue
		}
		rawName, rawValue := splitProperty(line)
		name, nameErr := unescapeProperty(rawName)
		value, valueErr := unescapeProperty(rawValue)
		if err := errors.Join(nameErr, valueErr); err != nil {
			return fmt.Errorf("line %d: %w", number, err)
		}
		if old, exists := d.Keys[name]; exists && string(old.Value) != value {
			d.Warnings.addf("line %d: %.80q is given twice; as in Java, the last value is used", number, name)
		}
		d.Keys[name] = Entry{Value: []byte(value)}
	}
	if chosen < 0 || chosen > documents {
		return noDocument(chosen, documents)
	}
	return nil
}

// splitProperty splits a line at the first unescaped =, : or blank.
func splitProperty(line string) (name, value string) {
	for i := 0; i < len(line); i++ {
		switch c := line[i]; {
		case c == '\\':
			i++
		case c == '=' || c == ':' || isBlankByte(c):
			if value = strings.TrimLeft(line[i:], propertyBlanks); value != "" && (value[0] == '=' || value[0] == ':') {
				value = strings.TrimLeft(value[1:], propertyBlanks)
			}
			return line[:i], value
		}
	}
	return line, ""
}

func unescapeProperty(text string) (string, error) {
	var out strings.Builder
	for {
		before, after, _ := strings.Cut(text, `\`)
		out.WriteString(before)
		if after == "" {
			return out.String(), nil
		}
		if after[0] != 'u' {
			c := after[0]
			if i := strings.IndexByte("tnrf", c); i >= 0 {
				c = "\t\n\r\f"[i]
			}
			out.WriteByte(c)
			text = after[1:]
			continue
		}
		r, rest, ok := cutCodeUnit(text[len(before):])
		if ok && utf16.IsSurrogate(r) {
			var low rune
			low, rest, _ = cutCodeUnit(rest)
			r = utf16.DecodeRune(r, low)
			ok = r != unicode.ReplacementChar
		}
		if !ok {
			return "", errors.New(`invalid \u escape: write \\ for a backslash`)
		}
		out.WriteRune(r)
		text = rest
	}
}

// cutCodeUnit removes an escape such as \u00e9 from the beginning of text.
func cutCodeUnit(text string) (unit rune, rest string, ok bool) {
	if len(text) < 6 || !strings.HasPrefix(text, `\u`) {
		return 0, text, false
	}
	n, err := strconv.ParseUint(text[2:6], 16, 16)
	return rune(n), text[6:], err == nil
}
