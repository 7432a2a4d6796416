package peer

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
)

// ZooKeeper is the protocol of ZooKeeper. The keys are nodes below the root.
type ZooKeeper struct {
	Create bool // instead of setting the data of nodes that exist
	last   uint32
}

// Open begins a session.
func (z *ZooKeeper) Open(c net.Conn) error {
	hello := make([]byte, 4+4+8+4+8) // protocol version, last zxid, timeout, session
	binary.BigEndian.PutUint32(hello[12:], 30_000)
	hello = binary.BigEndian.AppendUint32(hello[:24], 16)
	hello = append(hello, make([]byte, 16+1)...) // password, read-only
	if _, err := c.Write(append(binary.BigEndian.AppendUint32(nil, uint32(len(hello))), hello...)); err != nil {
		return err
	}
	var size [4]byte
	if _, err := io.ReadFull(c, size[:]); err != nil {
		return err
	}
	response := make([]byte, min(binary.BigEndian.Uint32(size[:]), 1<<10))
	if _, err := io.ReadFull(c, response); err != nil {
		return err
	}
	if len(response) < 16 || binary.BigEndian.Uint64(response[8:]) == 0 {
		return errors.New("zookeeper refused the session")
	}
	return nil
}

func appendBuffer(b []byte, data string) []byte {
	return append(binary.BigEndian.AppendUint32(b, uint32(len(data))), data...)
}

// Put appends a request that sets the data of a node or creates it.
func (z *ZooKeeper) Put(b, key, value []byte) []byte {
	const create, setData = 1, 5
	from := len(b)
	z.last++
	b = append(b, 0, 0, 0, 0)
	b = binary.BigEndian.AppendUint32(b, z.last)
	if z.Create {
		b = binary.BigEndian.AppendUint32(b, create)
	} else {
		b = binary.BigEndian.AppendUint32(b, setData)
	}
	b = appendBuffer(b, "/"+string(key))
	b = appendBuffer(b, string(value))
	if z.Create {
		b = binary.BigEndian.AppendUint32(b, 1)  // one rule:
		b = binary.BigEndian.AppendUint32(b, 31) // all permissions
		b = appendBuffer(appendBuffer(b, "world"), "anyone")
		b = binary.BigEndian.AppendUint32(b, 0) // no flags
	} else {
		b = binary.BigEndian.AppendUint32(b, ^uint32(0)) // any version
	}
	binary.BigEndian.PutUint32(b[from:], uint32(len(b)-from-4))
	return b
}

// Response expects success.
func (z *ZooKeeper) Response(b []byte) (int, error) {
	if len(b) < 20 {
		return 0, nil
	}
	n := 4 + int(binary.BigEndian.Uint32(b))
	if len(b) < n {
		return 0, nil
	}
	if code := int32(binary.BigEndian.Uint32(b[16:])); code != 0 {
		return 0, fmt.Errorf("zookeeper answered with error %d", code)
	}
	return n, nil
}
