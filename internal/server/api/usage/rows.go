package usage

import (
	"cmp"
	"encoding/json"
	"slices"

	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// The columns of a row. Members exchange them by position, so new ones go last.
const (
	Calls    = iota
	Received // bytes
	Sent
	Written
	Active // seconds that calls were in progress
	Waited // the part of Active in which they waited for their window; only for clients

	Watchers
	Leases

	// Only for prefixes.
	Keys
	Bytes
	HistoryBytes

	columns
)

// Values has a number for each column.
type Values [columns]float64

func (v *Values) add(other Values) {
	for i := range v {
		v[i] += other[i]
	}
}

// Row is the usage of a client or a prefix.
type Row struct {
	Values Values `json:"values"`

	// Sender estimates which client has sent the most bytes to a prefix, and SenderBytes is its count.
	Sender      string  `json:"sender,omitempty"`
	SenderBytes float64 `json:"sender_bytes,omitempty"`
}

// Others is the name of the row for all that has no row of its own.
const Others = ""

// Rows are rows by the name of their client or by their prefix.
type Rows map[string]*Row

// Add adds r to the row with a name.
func (rows Rows) Add(name string, r Row) {
	if r.Values == (Values{}) {
		return
	}
	sum := rows[name]
	if sum == nil {
		sum = new(Row)
		rows[name] = sum
	}
	sum.Values.add(r.Values)
	if sum.Sender == r.Sender {
		sum.SenderBytes += r.SenderBytes
	} else if r.SenderBytes > sum.SenderBytes {
		sum.Sender, sum.SenderBytes = r.Sender, r.SenderBytes
	}
}

// Set returns a row with one value.
func Set(column int, value float64) (r Row) {
	r.Values[column] = value
	return r
}

// trim keeps the n rows with the largest share of any column, so that the leaders of each column remain. It adds
// the rest to Others, unless included reports that another row contains them.
func (rows Rows) trim(n int, included func(name string) bool) Rows {
	if len(rows) <= n {
		return rows
	}
	var total Values
	for _, r := range rows {
		total.add(r.Values)
	}
	type ranked struct {
		name  string
		share float64
	}
	all := make([]ranked, 0, len(rows))
	for name, r := range rows {
		one := ranked{name: name}
		for i, value := range r.Values {
			if value > 0 && name != Others {
				one.share = max(one.share, value/total[i])
			}
		}
		all = append(all, one)
	}
	slices.SortFunc(all, func(a, b ranked) int {
		if a.share != b.share {
			return cmp.Compare(b.share, a.share)
		}
		return cmp.Compare(a.name, b.name)
	})
	kept := make(Rows, n+1)
	for i, one := range all {
		if i < n {
			kept.Add(one.name, *rows[one.name])
		} else if !included(one.name) {
			kept.Add(Others, *rows[one.name])
		}
	}
	return kept
}

// encodedRow has its name as bytes, because a prefix need not be UTF-8.
type encodedRow struct {
	Name []byte `json:"name"`
	Row
}

// MarshalJSON encodes rows for another member.
func (rows Rows) MarshalJSON() ([]byte, error) {
	all := make([]encodedRow, 0, len(rows))
	for name, r := range rows {
		all = append(all, encodedRow{[]byte(name), *r})
	}
	return json.Marshal(all)
}

// UnmarshalJSON decodes the rows of another member.
func (rows *Rows) UnmarshalJSON(b []byte) error {
	var all []encodedRow
	err := json.Unmarshal(b, &all)
	*rows = Rows{}
	for _, r := range all {
		rows.Add(string(r.Name), r.Row)
	}
	return err
}

// Report is the same usage by client and by prefix.
type Report struct {
	Clients  Rows `json:"clients"`
	Prefixes Rows `json:"prefixes"`
}

// NewReport returns an empty report.
func NewReport() Report { return Report{Rows{}, Rows{}} }

// Add adds the rows of another report.
func (r Report) Add(other Report) {
	for name, row := range other.Clients {
		r.Clients.Add(name, *row)
	}
	for name, row := range other.Prefixes {
		r.Prefixes.Add(name, *row)
	}
}

// AddToPrefix adds a row to a prefix, and to the top-level prefix that contains it.
func (r Report) AddToPrefix(prefix string, row Row) {
	r.Prefixes.Add(prefix, row)
	if nested(prefix) {
		r.Prefixes.Add(state.TopLevel(prefix), row)
	}
}

func nested(prefix string) bool { return state.TopLevel(prefix) != prefix }

// Trim returns the report with at most n clients and n prefixes, besides Others.
func (r Report) Trim(n int) Report {
	return Report{r.Clients.trim(n, func(string) bool { return false }), r.Prefixes.trim(n, nested)}
}
