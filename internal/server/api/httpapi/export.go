package httpapi

import (
	"cmp"

	"github.com/kvorum/kvorum/internal/connect/apiclient"
	"github.com/kvorum/kvorum/internal/feature/release/fileformat"
	"github.com/kvorum/kvorum/internal/feature/release/folder"
	"github.com/kvorum/kvorum/internal/server/api/gate"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// exportPageKeys is the maximum number of keys in one page of an export.
const exportPageKeys = 10_000

// exportCopies is how many times its size a document takes until it is part of a response.
const exportCopies = 5

// export returns a page of the document that "kvorum export" writes. Nested documents, .env files and selected keys
// have one page.
func (b browser) export(r *request) (*apiclient.ExportPage, error) {
	var asked apiclient.ExportRequest
	if err := r.Decode(&asked); err != nil {
		return nil, err
	}
	prefix, format := string(asked.Prefix), cmp.Or(fileformat.Format(asked.Format), fileformat.YAML)
	formats := folder.Writable
	if asked.Nested {
		formats = folder.Nestable
	}
	if !formats.Has(format) {
		return nil, invalid("format must be %s", formats)
	}
	return readSource(b.member, r, asked.Revision, func(s *source) (*apiclient.ExportPage, error) {
		response := &apiclient.ExportPage{Revision: int64(s.keys.Revision)}
		f := folder.Folder{Revision: response.Revision, Keys: map[string]folder.Entry{}}
		f.History = s.view.Lineage.ID.String()
		keys, paged := s.selected(s.keys, asked.Selection), asked.Keys == nil && !asked.Nested && folder.Nestable.Has(format)
		if paged {
			keys = s.walk(s.keys, prefix, string(asked.After), func(string) bool { return true })
		}
		var textBytes int64
		for k, err := range keys {
			if err == nil && !paged {
				textBytes += int64(gate.TextBytes(k.Name) + gate.TextBytes(string(k.Value)))
				err = b.gate.Memory.FitsBytes(exportCopies * textBytes)
			}
			if err != nil {
				return nil, err
			}
			lease, _ := s.view.Lease(state.LeaseID(k.Lease))
			f.Keys[k.Name[len(prefix):]] = folder.Entry{Value: k.Value, Lease: k.Lease, TTL: lease.Granted}
			if paged && (len(f.Keys) == exportPageKeys || s.loaded >= pageBytesMax) {
				response.Next = []byte(k.Name)
				break
			}
		}
		if err := checkKept(s.keys); err != nil {
			return nil, err
		}
		text, err := []byte(nil), error(nil)
		if asked.Nested {
			text, response.Warnings, err = folder.EncodeNested(f, format)
		} else if !folder.Nestable.Has(format) {
			text, err = folder.Encode(f, format, "")
		} else {
			e := folder.Encoder{Format: format, Title: folder.ExportTitle(prefix), Begun: paged && asked.After != nil}
			text, err = e.Page(f)
			if response.Next == nil {
				text = append(text, e.End(f)...)
			}
		}
		if err != nil {
			return nil, invalid("%v", err)
		}
		response.Keys, response.Text = len(f.Keys), string(text)
		return response, nil
	})
}
