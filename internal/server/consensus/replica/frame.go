package replica

import (
	"encoding/binary"
	"errors"

	pb "go.etcd.io/raft/v3/raftpb"
)

// A batch is the content of one entry: the commands that were pending on one
// member when it was proposed. Its frame:
//
//	version 1, origin 8, incarnation uvarint, number uvarint,
//	count uvarint, then each command: length uvarint, bytes
const frameVersion = 1

// BatchID identifies a batch by the member that proposed it, the run of that
// member, and the number within that run. By this id the member finds the callers
// that wait for the results. An id is never used again, so a batch may commit at
// any later time.
type BatchID struct {
	Origin, Incarnation, Number uint64
}

var errFrame = errors.New("replica: the entry is not a batch of commands")

// decodeEntry decodes an entry. It appends its commands to commands, as
// decodeFrame does, and returns the membership change that it contains, or nil.
// An entry without data has no commands.
func decodeEntry(e *pb.Entry, commands [][]byte) (id BatchID, all [][]byte, change *pb.ConfChangeV2, err error) {
	frame := e.Data
	switch e.GetType() {
	case pb.EntryNormal:
	case pb.EntryConfChange, pb.EntryConfChangeV2:
		if change, err = decodeChange(e); err != nil {
			return id, commands, nil, err
		}
		frame = change.Context
	default:
		return id, commands, nil, errFrame
	}
	if len(frame) == 0 {
		return id, commands, change, nil
	}
	id, all, err = decodeFrame(frame, commands)
	return id, all, change, err
}

// appendFrame starts a batch of count commands.
func appendFrame(b []byte, id BatchID, count int) []byte {
	b = append(b, frameVersion)
	b = binary.LittleEndian.AppendUint64(b, id.Origin)
	b = binary.AppendUvarint(b, id.Incarnation)
	b = binary.AppendUvarint(b, id.Number)
	return binary.AppendUvarint(b, uint64(count))
}

func appendCommand(b, command []byte) []byte {
	b = binary.AppendUvarint(b, uint64(len(command)))
	return append(b, command...)
}

// decodeFrame appends the commands of a batch to commands. They share b's bytes.
func decodeFrame(b []byte, commands [][]byte) (BatchID, [][]byte, error) {
	var id BatchID
	if len(b) < 9 || b[0] != frameVersion {
		return id, commands, errFrame
	}
	id.Origin = binary.LittleEndian.Uint64(b[1:])
	b = b[9:]

	next := func() uint64 {
		v, n := binary.Uvarint(b)
		if n <= 0 {
			b = nil
			return ^uint64(0) // more than any length
		}
		b = b[n:]
		return v
	}
	id.Incarnation = next()
	id.Number = next()
	count := next()
	if count > uint64(len(b)) { // each command takes a byte at least
		return id, commands, errFrame
	}
	for range count {
		size := next()
		if size > uint64(len(b)) {
			return id, commands, errFrame
		}
		commands = append(commands, b[:size:size])
		b = b[size:]
	}
	if len(b) != 0 {
		return id, commands, errFrame
	}
	return id, commands, nil
}
