package folder

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strconv"
	"strings"
)

// jsonEntry is the JSON form of an Entry with a lease or a binary value.
type jsonEntry struct {
	Value  *string `json:"value,omitempty"`
	Base64 []byte  `json:"base64,omitempty"`
	Lease  string  `json:"lease,omitempty"`
	TTL    int64   `json:"ttl,omitempty"`
}

// writeJSONKeys writes the entries of the object "keys", without a final newline. There must be at least one.
func writeJSONKeys(out *bytes.Buffer, f Folder) error {
	keys := make(map[string]any, len(f.Keys))
	for name, e := range f.Keys {
		text := string(e.Value)
		if isText(text) && e.Lease == 0 {
			keys[writtenName(name)] = text
			continue
		}
		var j jsonEntry
		if isText(text) {
			j.Value = &text
		} else {
			j.Base64 = e.Value
		}
		if e.Lease != 0 {
			j.Lease, j.TTL = fmt.Sprintf("%x", e.Lease), e.TTL
		}
		keys[writtenName(name)] = j
	}
	var object bytes.Buffer
	e := json.NewEncoder(&object)
	e.SetEscapeHTML(false)
	e.SetIndent("  ", "  ")
	if err := e.Encode(keys); err != nil {
		return err
	}
	out.Write(object.Bytes()[len("{\n") : object.Len()-len("\n  }\n")])
	return nil
}

func parseJSON(text []byte) (*node, error) {
	text = blankComments(text)
	d := json.NewDecoder(bytes.NewReader(text))
	d.UseNumber()
	r := jsonReader{lines: lineCounter{text: text}, budget: newBudget(text), Decoder: d}
	n, err := r.value(0, 0)
	switch {
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		return nil, errJSONEnd
	case errors.As(err, new(*json.SyntaxError)):
		return nil, cmp.Or(describeJSONError(text), err)
	case err != nil:
		return nil, err
	}
	if rest := bytes.TrimLeft(text[d.InputOffset():], jsonSpace); len(rest) > 0 {
		return nil, fmt.Errorf("line %d: unexpected data after the document", r.lines.at(len(text)-len(rest)))
	}
	return n, nil
}

const jsonSpace = " \t\r\n"

var errJSONEnd = errors.New("the document ends too early")

// describeJSONError returns the first syntax error of a document. It reads the document again, because the position at which a
// json.Decoder stops depends on the version of Go.
func describeJSONError(text []byte) error {
	err := checkJSON(text)
	syntax, ok := errors.AsType[*json.SyntaxError](err)
	if !ok {
		return err
	}
	if syntax.Error() == "unexpected end of JSON input" {
		return errJSONEnd
	}
	at := max(0, syntax.Offset-1)
	if bytes.IndexAny(text[at:], "}]") == 0 && bytes.HasSuffix(bytes.TrimRight(text[:at], jsonSpace), []byte(",")) {
		return fmt.Errorf("%w: remove the comma after the last element", err)
	}
	return err
}

// blankComments returns JSON in which // and /* */ comments, which .NET and many editors allow, are replaced by spaces.
func blankComments(text []byte) []byte {
	text = bytes.Clone(text)
	for i, quoted := 0, false; i < len(text); i++ {
		length := 0
		switch rest := text[i:]; {
		case rest[0] == '"':
			quoted = !quoted
		case quoted:
			if rest[0] == '\\' {
				i++
			}
		case bytes.HasPrefix(rest, []byte("//")):
			if length = bytes.IndexAny(rest, "\r\n"); length < 0 {
				length = len(rest)
			}
		case bytes.HasPrefix(rest, []byte("/*")):
			end := bytes.Index(rest[2:], []byte("*/"))
			if end < 0 {
				return text // the parser reports it
			}
			length = end + 4
		}
		for j := i; j < i+length; j++ {
			if text[j] != '\n' {
				text[j] = ' '
			}
		}
	}
	return text
}

type jsonReader struct {
	lines  lineCounter
	budget *budget // charged during parsing, so that an oversized document fails early
	*json.Decoder
}

func (r *jsonReader) line() int { return r.lines.at(int(r.InputOffset())) }

// jsonReplacement matches U+FFFD as it can be typed in a string.
var jsonReplacement = regexp.MustCompile(`(?i)\\ufffd|\x{fffd}`)

// token returns the next token, and jsonSurrogate if the decoder has replaced an invalid escape in it with U+FFFD.
func (r *jsonReader) token() (json.Token, ambiguity, error) {
	start := r.InputOffset()
	token, err := r.Token()
	text, _ := token.(string)
	if count := strings.Count(text, "\ufffd"); count > 0 &&
		count > len(jsonReplacement.FindAll(r.lines.text[start:r.InputOffset()], -1)) {
		return token, jsonSurrogate, err
	}
	return token, unambiguous, err
}

func (r *jsonReader) value(nameBytes, depth int) (*node, error) {
	token, ambiguity, err := r.token()
	if err != nil {
		return nil, err
	}
	n := &node{line: r.line(), ambiguity: ambiguity}
	if err := r.budget.spend(n, nodeBytes+nameBytes); err != nil {
		return nil, err
	}
	switch token := token.(type) {
	case nil:
		return n, nil
	case json.Delim:
		if depth == depthMax {
			return nil, n.tooDeep()
		}
		n.kind = mapping
		if token == '[' {
			n.kind = list
		}
		for r.More() {
			name, nameAmbiguity := strconv.Itoa(len(n.fields)), unambiguous
			if n.kind == mapping {
				var token json.Token
				if token, nameAmbiguity, err = r.token(); err != nil {
					return nil, err
				}
				name = token.(string)
			}
			v, err := r.value(nameBytes+len(name)+1, depth+1)
			if err != nil {
				return nil, err
			}
			v.ambiguity = cmp.Or(v.ambiguity, nameAmbiguity)
			n.fields = append(n.fields, field{name, v})
		}
		if _, err := r.Token(); err != nil { // the closing delimiter
			return nil, err
		}
		if n.kind == list {
			return n, nil
		}
		return n, n.check()
	}
	n.text = fmt.Sprint(token)
	return n, nil
}
