package httpapi

import (
	"encoding/json"

	"github.com/kvorum/kvorum/internal/connect/apiclient"
	"github.com/kvorum/kvorum/internal/feature/release/fileformat"
	"github.com/kvorum/kvorum/internal/feature/release/folder"
)

const (
	// documentBytesMax is the maximum size of a document that a member reads: YAML takes about a
	// hundred times the memory.
	documentBytesMax = 2 << 20

	// valueBytesSmall is the size up to which syntax checks of values may run concurrently. A check
	// does not expand aliases.
	valueBytesSmall = 64 << 10
)

var errDocumentTooLarge = invalid("the document is larger than %d MiB: use 'kvorum apply'", documentBytesMax>>20)

// syntax checks a value in a given format, or else in the one that the extension of its key names.
func (b browser) syntax(r *request) (*apiclient.SyntaxResult, error) {
	var asked apiclient.SyntaxRequest
	if err := r.Decode(&asked); err != nil {
		return nil, err
	}
	response := new(apiclient.SyntaxResult)
	format, known := folder.SyntaxOf(string(asked.Key))
	if asked.Format != "" {
		if format, known = folder.SyntaxOf("." + asked.Format); !known {
			return nil, invalid("format must be %s", folder.Checkable)
		}
	}
	if !known {
		return response, nil
	}
	done, err := r.gate.Reads.StartText(r.ctx, len(asked.Value) > valueBytesSmall)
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
func (b browser) document(r *request) (json.RawMessage, error) {
	asked := apiclient.DocumentRequest{Format: string(fileformat.YAML)}
	if err := r.Decode(&asked); err != nil {
		return nil, err
	}
	if len(asked.Text) > documentBytesMax {
		return nil, errDocumentTooLarge
	}
	// The size says nothing about the cost: aliases and nesting can expand a few hundred bytes to megabytes.
	if err := r.takeTextSlot(); err != nil {
		return nil, err
	}
	// The response cannot express that a list replaces its stored elements.
	d, err := folder.Parse([]byte(asked.Text), fileformat.Format(asked.Format), folder.Options{RejectLists: true})
	if err != nil {
		return nil, invalid("%v", err)
	}
	return folder.Encode(d.Folder, fileformat.JSON, "")
}
