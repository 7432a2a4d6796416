package folder

import (
	"bytes"
	"cmp"
	"encoding/json"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strconv"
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
	// The reader reports duplicate names and invalid surrogates itself, in the same words as for the other formats.
	d := jsontext.NewDecoder(bytes.NewBuffer(text), jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true))
	r := jsonReader{lines: lineCounter{text: text}, budget: newBudget(text), Decoder: d}
	n, err := r.value(0, 0)
	switch syntax, isSyntax := errors.AsType[*jsontext.SyntacticError](err); {
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		return nil, errors.New("the document ends too early")
	case isSyntax && trailingComma.Match(text[syntax.ByteOffset:]):
		return nil, fmt.Errorf("%w: remove the comma after the last element", checkJSON(text))
	case isSyntax:
		return nil, cmp.Or(checkJSON(text), err) // a document and a value with the same error get the same message
	case err != nil:
		return nil, err
	}
	if rest := bytes.TrimLeft(text[d.InputOffset():], " \t\r\n"); len(rest) > 0 {
		return nil, fmt.Errorf("line %d: unexpected data after the document", r.lines.at(len(text)-len(rest)))
	}
	return n, nil
}

var trailingComma = regexp.MustCompile(`^,\s*[]}]`)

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
	*jsontext.Decoder
}

func (r *jsonReader) line() int { return r.lines.at(int(r.InputOffset())) }

// token returns the next token. For a string, it also returns jsonSurrogate if an invalid escape was replaced with U+FFFD.
func (r *jsonReader) token() (jsontext.Token, ambiguity, error) {
	if r.PeekKind() != '"' {
		token, err := r.ReadToken()
		return token, unambiguous, err
	}
	quoted, err := r.ReadValue()
	if err != nil {
		return jsontext.Token{}, unambiguous, err
	}
	text, err := jsontext.AppendUnquote(nil, quoted)
	if err != nil {
		return jsontext.String(string(text)), jsonSurrogate, nil
	}
	return jsontext.String(string(text)), unambiguous, nil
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
	switch token.Kind() {
	case 'n':
		return n, nil
	case '{':
		n.kind = mapping
	case '[':
		n.kind = list
	default:
		n.text = token.String()
		return n, nil
	}
	if depth == depthMax {
		return nil, n.tooDeep()
	}
	for r.PeekKind() != '}' && r.PeekKind() != ']' {
		name, nameAmbiguity := strconv.Itoa(len(n.fields)), unambiguous
		if n.kind == mapping {
			if token, nameAmbiguity, err = r.token(); err != nil {
				return nil, err
			}
			name = token.String()
		}
		v, err := r.value(nameBytes+len(name)+1, depth+1)
		if err != nil {
			return nil, err
		}
		v.ambiguity = cmp.Or(v.ambiguity, nameAmbiguity)
		n.fields = append(n.fields, field{name, v})
	}
	if _, err := r.ReadToken(); err != nil { // the closing delimiter
		return nil, err
	}
	if n.kind == list {
		return n, nil
	}
	return n, n.check()
}
