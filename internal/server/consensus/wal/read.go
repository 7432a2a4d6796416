package wal

import "errors"

// Read calls visit for the records from a position on, oldest first, until it returns
// false or the log ends. The data of a record is valid until visit returns.
//
// Read may run concurrently with the methods of a Log that is open in o.Dir. It then
// sees everything that was appended before the call, synced or not. It fails if the
// records were released, or are released in the meantime.
func Read(o Options, from Position, visit func(Position, Record) bool) error {
	l := &Log{o: o.withDefaults()}
	numbers, _, err := l.list()
	if err != nil {
		return err
	}
	headers, err := l.readHeaders(numbers)
	if err != nil {
		return err
	}
	for len(headers) > 1 && headers[1].first <= from {
		headers = headers[1:]
	}
	if len(headers) == 0 || headers[0].first > from {
		return errReleased
	}

	r := reader{replay: func(at Position, record Record) error {
		if at >= from && !visit(at, record) {
			return errEnough
		}
		return nil
	}}
	for i, h := range headers {
		if err := r.load(l, h); err != nil {
			return err
		}
		if i+1 < len(headers) {
			err = r.readTo(headers[i+1])
		} else {
			for ok := true; ok && err == nil; {
				ok, err = r.read()
			}
		}
		if errors.Is(err, errEnough) {
			return nil
		}
		if err != nil {
			return err
		}
	}
	return nil
}

var (
	errReleased = errors.New("wal: the records were released")
	errEnough   = errors.New("wal: no more records are needed")
)

// Second returns the position of the first record in the second segment, if there is one:
// Release frees the oldest segment once nothing before it is needed.
func (l *Log) Second() (Position, bool) {
	if len(l.segments) == 0 {
		return 0, false
	}
	return l.firstAfterOldest(), true
}
