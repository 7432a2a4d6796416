package folder

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"
)

// An ambiguity is a reason why the program that owns a file may read one of its lines differently. The
// readers choose one interpretation, and warn about the line.
type ambiguity uint8

const (
	unambiguous ambiguity = iota
	notExpanded
	unicodeSpace

	envUnquoted
	envEscape

	iniUnquoted
	iniQuoteKept
	iniEscape
	iniCommentKept
	iniColon
	iniContinued
	iniFlag
	iniCase
	iniDefaults

	propertiesMerged
	propertiesBackslash
	yamlAnchor
	yamlTakenForExport
	jsonSurrogate
	tomlLineEnds
	nameIndented
	nameSplit
	namesIndexes

	ambiguityCount
)

var ambiguityTexts = [ambiguityCount]string{
	notExpanded:  "the value is stored as typed; variables and commands are not expanded",
	unicodeSpace: "a no-break or other Unicode space is removed, although some programs keep it",

	envUnquoted: "a shell or another reader may interpret spaces or special characters in the value: " +
		"put all of it in single quotes, directly after =",
	envEscape: `readers disagree about \n, \r, \t and a final \ in double quotes; only \n is converted`,

	iniUnquoted:    "the quotes around the value are removed, as in PHP and MySQL; Python keeps them",
	iniQuoteKept:   "the quotes are stored as typed, as in Python; Git removes them",
	iniEscape:      `\ is stored as typed, as in Python; in Git and MySQL it begins an escape`,
	iniCommentKept: "the text after ; or # is stored, as in Python; Git reads it as a comment",
	iniColon:       "the name ends at =, as in PHP and MySQL; in Python it ends at the colon",
	iniContinued: "the indented line continues the value, as in Python, but empty lines are dropped; " +
		"Git and MySQL read it as another setting",
	iniFlag:     "a name without a value is stored with an empty value; Git and MySQL read it as true",
	iniCase:     "the name differs from an earlier one only in case, which Python and Git ignore; both are stored",
	iniDefaults: "[DEFAULT] is stored as a folder; Python also applies its settings to all other sections",

	propertiesMerged:    "Spring's documents are merged here, as in Java: choose one with --document",
	propertiesBackslash: `versions of Java disagree about a line that has only \: remove it`,
	yamlAnchor:          "YAML reads text that begins with & as an anchor, whose end is disputed: use quotes",
	yamlTakenForExport: `the document has only "keys", so it is read as an export, and "keys/" is not part of the ` +
		`names: add --nested if it is not one`,
	jsonSurrogate: `a \u escape is half of a surrogate pair, and is stored as U+FFFD`,
	tomlLineEnds:  "the lines of the string end with CRLF, which is stored as typed; some parsers convert it to LF",
	nameIndented:  "the name begins with a no-break or other Unicode space, which is not indentation: use ordinary spaces",
	nameSplit:     "a name that contains / becomes a folder, and a nested export cannot join it again",
	namesIndexes:  "a mapping whose names are 0, 1, 2 and so on becomes a list in a nested export",
}

// placesMax is the number of lines or keys that one warning names.
const placesMax = 100

// places are the lines or keys that one warning is about.
type places struct {
	named []string
	count int
}

// add counts a place. name is called only for those that are shown.
func (p *places) add(name func() string) {
	p.count++
	if p.count <= placesMax {
		p.named = append(p.named, name())
	}
}

func (p places) String() string {
	text := strings.Join(p.named, ", ")
	if more := p.count - len(p.named); more > 0 {
		text += fmt.Sprintf(" and %d more", more)
	}
	return text
}

// ambiguities collects the lines with each kind of ambiguity, so that a file causes one warning per kind.
type ambiguities struct {
	lines [ambiguityCount]places
	last  [ambiguityCount]int
}

// addIf records an ambiguity on a line if applies is true.
func (all *ambiguities) addIf(applies bool, d ambiguity, line int) {
	if applies && d != unambiguous && all.last[d] != line {
		all.last[d] = line
		all.lines[d].add(func() string { return fmt.Sprint(line) })
	}
}

func (all *ambiguities) warnings() (w Warnings) {
	for d, lines := range all.lines {
		switch {
		case lines.count == 1:
			w = append(w, fmt.Sprintf("line %s: %s", lines, ambiguityTexts[d]))
		case lines.count > 1:
			w = append(w, fmt.Sprintf("lines %s: %s", lines, ambiguityTexts[d]))
		}
	}
	return w
}

// trimsUnicodeSpace reports whether strings.TrimSpace removes more than ASCII blanks from one of the texts.
func trimsUnicodeSpace(texts ...string) bool {
	for _, text := range texts {
		if strings.TrimSpace(text) != strings.Trim(text, " \t") {
			return true
		}
	}
	return false
}

// beginsWithUnicodeSpace reports whether a name looks indented, as after copying from a web page.
func beginsWithUnicodeSpace(name string) bool {
	first, _ := utf8.DecodeRuneInString(name)
	return first != ' ' && unicode.Is(unicode.Zs, first)
}
