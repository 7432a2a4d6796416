// Package lists counts the elements of the lists in a request without decoding it.
//
// A limit on the size of a request does not limit its memory: an empty element has two or three bytes, and more than a hundred once it
// is decoded. Servers therefore count before they decode. Neither function validates its input, which the decoder does next.
package lists

import (
	"bytes"
	"encoding/json/jsontext"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/kvorum/kvorum/internal/protocol/fault"
)

// ElementsMax limits the elements of all lists in one request. No transaction with more could write, whatever the settings are.
// Lower limits, such as --max-txn-ops, are checked after decoding.
const ElementsMax = 100_000

// Refusal returns the error for a request with too many elements.
func Refusal(request protoreflect.MessageDescriptor) *fault.Fault {
	if request == new(pb.TxnRequest).ProtoReflect().Descriptor() {
		return fault.TooManyOps
	}
	return fault.RequestTooLarge
}

// FitJSON reports whether the arrays of the first JSON value in a text have at most so many elements in all.
func FitJSON(text []byte, most int) bool {
	if len(text) <= most {
		return true
	}
	d := jsontext.NewDecoder(bytes.NewBuffer(text), jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true))
	for most >= 0 {
		parent, _ := d.StackIndex(d.StackDepth())
		token, err := d.ReadToken()
		if err != nil || d.StackDepth() == 0 {
			return true
		}
		if parent == '[' && token.Kind() != ']' {
			most--
		}
	}
	return false
}

// FitProto reports whether the repeated fields of an encoded message, at any depth, have at most so many elements in all.
func FitProto(message []byte, d protoreflect.MessageDescriptor, most int) bool {
	return len(message) <= most || subtract(most, message, d, protowire.DefaultRecursionLimit) >= 0
}

// subtract returns room minus the elements of a message. It stops once that is negative, or where the decoder would fail.
func subtract(room int, message []byte, d protoreflect.MessageDescriptor, depth int) int {
	for len(message) > 0 && room >= 0 && depth >= 0 {
		number, kind, tagBytes := protowire.ConsumeTag(message)
		if tagBytes < 0 {
			break
		}
		valueBytes := protowire.ConsumeFieldValue(number, kind, message[tagBytes:])
		if valueBytes < 0 {
			break
		}
		var block []byte
		if kind == protowire.BytesType {
			block, _ = protowire.ConsumeBytes(message[tagBytes:])
		}
		message = message[tagBytes+valueBytes:]

		field := d.Fields().ByNumber(number)
		if field == nil {
			continue
		}
		if field.Cardinality() == protoreflect.Repeated {
			room -= elementsOf(field, block)
		}
		if field.Message() != nil {
			room = subtract(room, block, field.Message(), depth-1)
		}
	}
	return room
}

// elementsOf returns the number of elements in one occurrence of a repeated field. Numbers may be packed into its block.
func elementsOf(field protoreflect.FieldDescriptor, block []byte) (n int) {
	if field.IsPacked() {
		for _, b := range block {
			if b < 0x80 { // the last byte of a varint; no request has a list of fixed-size numbers
				n++
			}
		}
	}
	return max(n, 1)
}
