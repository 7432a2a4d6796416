package httpapi

import (
	"encoding/json"
	"errors"
	"net/http"

	"github.com/kvorum/kvorum/internal/client/folder"
)

const (
	// documentBytesMax is the size of a document that a member reads: YAML takes about a hundred times
	// the memory.
	documentBytesMax = 2 << 20

	// documentBytesSmall is the size up to which several are read at a time.
	documentBytesSmall = 64 << 10
)

var errDocumentTooLarge = invalid("the document is larger than %d MiB: use 'kvorum apply'", documentBytesMax>>20)

// syntax checks a value in a given format, or else in the one that the extension of its key names.
func (a *API) syntax(r *request) (any, error) {
	var asked struct {
		Key, Value []byte
		Format     folder.Format
	}
	if err := readBody(r, &asked); err != nil {
		return nil, err
	}
	var response struct {
		Problem *string `json:"problem"`
	}
	format, known := folder.SyntaxOf(string(asked.Key))
	if asked.Format != "" {
		if format, known = folder.SyntaxOf("." + string(asked.Format)); !known {
			return nil, invalid("format must be %s", folder.Checkable)
		}
	}
	if !known {
		return response, nil
	}
	done, err := r.gate.StartText(r.ctx, len(asked.Value) > documentBytesSmall)
	if err != nil {
		return nil, err
	}
	defer done()
	if err := folder.CheckSyntax(asked.Value, format); err != nil {
		problem := err.Error()
		response.Problem = &problem
	}
	return response, nil
}

// document returns the keys of a document, as "kvorum apply" reads it, in the form that "kvorum export"
// writes. It neither reads nor changes the store.
func (a *API) document(r *request) (any, error) {
	asked := struct {
		Text   string
		Format folder.Format
	}{Format: folder.YAML}
	body := http.MaxBytesReader(nil, r.Body, 2*documentBytesMax) // JSON has escapes
	err := json.NewDecoder(body).Decode(&asked)
	if tooLarge := (*http.MaxBytesError)(nil); errors.As(err, &tooLarge) || len(asked.Text) > documentBytesMax {
		return nil, errDocumentTooLarge
	}
	if err != nil {
		return nil, invalid(`the body must be {"text": "…", "format": "yaml"}`)
	}
	done, err := r.gate.StartText(r.ctx, len(asked.Text) > documentBytesSmall)
	if err != nil {
		return nil, err
	}
	defer done()
	// The response cannot express that a list replaces its stored elements.
	d, err := folder.Parse([]byte(asked.Text), asked.Format, folder.Options{RejectLists: true})
	if err != nil {
		return nil, invalid("%v", err)
	}
	text, err := folder.Encode(d.Folder, folder.JSON, "")
	return json.RawMessage(text), err
}
