package folder

import (
	"bytes"
	"slices"
)

// rejectDenseYAML returns the error of the limit for a document with a flow collection that exceeds it alone, such as
// a list of a million digits. The library would need a second and 200 MB for each million elements before they could
// be counted. The result nil means only that the document must be parsed.
//
// The collection is found by its brackets, so it may be a part of a string. To know, the document is parsed with a
// marker in its place.
func rejectDenseYAML(text []byte, number int) error {
	const marker = "kvorum-dense-collection"
	b := newBudget(text)
	from, to, commas := densestBrackets(text)
	if int64(commas)*nodeBytes <= b.total || bytes.Contains(text, []byte(marker)) {
		return nil
	}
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

// densestBrackets returns the pair of brackets with the most commas. It considers only those without quotes, comments,
// tags and merge keys, in which each comma ends an element.
func densestBrackets(text []byte) (from, to, commas int) {
	type bracket struct{ offset, commasBefore int }
	var open []bracket
	seen := 0
	for i, c := range text {
		switch c {
		case ',':
			seen++
		case '"', '\'', '#', '!', '<':
			open = open[:0]
		case '[', '{':
			if open = append(open, bracket{i, seen}); len(open) > depthMax {
				return from, to, commas
			}
		case ']', '}':
			if last := len(open) - 1; last >= 0 {
				if inside := seen - open[last].commasBefore; inside > commas {
					from, to, commas = open[last].offset, i+1, inside
				}
				open = open[:last]
			}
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
