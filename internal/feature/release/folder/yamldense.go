package folder

import (
	"bytes"
	"crypto/rand"
	"regexp"
	"slices"
	"strings"
)

// rejectDenseYAML returns the error of the limit for a document with a flow collection that exceeds it alone, such as
// a list of a million digits. The library limits only depth and aliases: it takes 1.9 s and 360 MB for that list before
// its elements can be counted, against 0.02 s and 6 MB here. The result nil means only that the document must be parsed.
//
// This is not a bound on the cost of a document: the same elements in a block list, or in several collections, are
// parsed in full. A server therefore also limits the size of documents, and parses large ones in turn.
//
// The collection is found by its brackets, so it may be a part of a string. To know, the document is parsed with a
// marker in its place.
func rejectDenseYAML(text []byte, number int) error {
	b := newBudget(text)
	fits := func(commas int) bool { return int64(commas)*nodeBytes <= b.total }
	if fits(bytes.Count(text, []byte(","))) {
		return nil
	}
	from, to, commas := densestBrackets(text)
	if fits(commas) {
		return nil
	}
	marker := rand.Text()
	root, err := parseYAML(slices.Concat(text[:from], []byte("["+marker+"]"), text[to:]), number)
	if err != nil {
		return nil
	}
	if err := b.measure(root, 0, 0); err != nil { // this also bounds the search
		return err
	}
	if n := root.find(marker); n != nil {
		return b.spend(n, commas*nodeBytes)
	}
	return nil
}

// yamlOpaque matches a quoted scalar, a tag, an anchor or a comment. Commas and brackets in it have no meaning.
var yamlOpaque = regexp.MustCompile(`\A(?:"(?:[^"\\]|\\[\s\S])*"|'[^']*'|[!&][^\s,\[\]{}]*|#[^\r\n]*)`)

// densestBrackets returns the pair of brackets with the most commas that end an element of a flow collection.
func densestBrackets(text []byte) (from, to, commas int) {
	type bracket struct{ offset, commasBefore int }
	var open []bracket
	seen := 0
	plain := false // in an unquoted scalar, where quotes are ordinary characters
	for i := 0; i < len(text) && len(open) <= depthMax; i++ {
		switch c := text[i]; {
		case c == '[' || c == '{':
			open, plain = append(open, bracket{i, seen}), false
		case len(open) == 0 || c <= ' ':
		case c == ']' || c == '}':
			last := len(open) - 1
			if inside := seen - open[last].commasBefore; inside > commas {
				from, to, commas = open[last].offset, i+1, inside
			}
			open, plain = open[:last], false
		case c == ',':
			seen, plain = seen+1, false
		case c == '?', c == ':' && (!plain || (i+1 < len(text) && text[i+1] <= ' ')):
			plain = false
		case strings.IndexByte(`"'!&#`, c) >= 0 && (!plain || (c == '#' && text[i-1] <= ' ')):
			if length := len(yamlOpaque.Find(text[i:])); length > 0 {
				i += length - 1
			} else { // the quote does not end, so these brackets are part of some text
				open = open[:0]
			}
		default:
			plain = true
		}
	}
	return from, to, commas
}

// find returns a scalar with a text, or nil.
func (n *node) find(text string) *node {
	if n.text == text {
		return n
	}
	for _, f := range n.fields {
		if found := f.value.find(text); found != nil {
			return found
		}
	}
	return nil
}
