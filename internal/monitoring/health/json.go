package health

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math"
	"strconv"
	"time"
)

// Time is a time in UTC with milliseconds. The zero time is null.
type Time struct{ time.Time }

func (t Time) MarshalJSON() ([]byte, error) {
	if t.IsZero() {
		return []byte("null"), nil
	}
	return t.UTC().AppendFormat(nil, `"2006-01-02T15:04:05.000Z"`), nil
}

// ID is the ID of a member or a cluster as hexadecimal digits, since JavaScript rounds large numbers.
// Zero is null.
type ID uint64

func (id ID) MarshalJSON() ([]byte, error) {
	if id == 0 {
		return []byte("null"), nil
	}
	return []byte(`"` + id.String() + `"`), nil
}

func (id *ID) UnmarshalJSON(b []byte) error {
	var digits *string
	if err := json.Unmarshal(b, &digits); err != nil || digits == nil {
		return err
	}
	n, err := strconv.ParseUint(*digits, 16, 64)
	if err != nil {
		return fmt.Errorf("%q is not a valid ID: expected hexadecimal digits", *digits)
	}
	*id = ID(n)
	return nil
}

func (id ID) String() string { return strconv.FormatUint(uint64(id), 16) }

// Number is a measured value. NaN, which means that nothing was measured, is null.
type Number float64

func (n Number) MarshalJSON() ([]byte, error) {
	f := float64(n)
	if math.IsNaN(f) || math.IsInf(f, 0) {
		return []byte("null"), nil
	}
	digits := 0 // three significant ones are enough
	if f < 100 {
		digits = 2
	}
	b := strconv.AppendFloat(nil, f, 'f', digits, 64)
	if digits > 0 {
		b = bytes.TrimRight(bytes.TrimRight(b, "0"), ".")
	}
	return b, nil
}
