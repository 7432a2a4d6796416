package etcdfile

import "google.golang.org/protobuf/encoding/protowire"

// Field is a field of an encoded message: a number, or bytes and where they begin.
type Field struct {
	Number protowire.Number
	Uint   uint64
	Bytes  []byte
	At     int
}

// Fields calls visit for the fields of a message, and reports whether it is valid.
func Fields(b []byte, visit func(Field)) bool {
	for at := 0; at < len(b); {
		number, kind, n := protowire.ConsumeTag(b[at:])
		if n < 0 {
			return false
		}
		at += n
		f := Field{Number: number}
		switch kind {
		case protowire.VarintType:
			f.Uint, n = protowire.ConsumeVarint(b[at:])
		case protowire.BytesType:
			f.Bytes, n = protowire.ConsumeBytes(b[at:])
		default:
			n = protowire.ConsumeFieldValue(number, kind, b[at:])
		}
		if n < 0 {
			return false
		}
		at += n
		f.At = at - len(f.Bytes)
		visit(f)
	}
	return true
}
