package peer

import (
	"bufio"
	"bytes"
	"fmt"
	"net"
	"strconv"
	"strings"
)

// NATS is the protocol of a key-value bucket in JetStream: each key is a subject of a stream that keeps the
// last message.
type NATS struct {
	inbox string
	ping  bool // to be answered with the next put
}

const (
	natsBucket = "bench"
	natsPing   = "PING\r\n"
	natsPong   = "PONG\r\n"
)

// Open creates the bucket unless it exists, and subscribes to the responses.
func (n *NATS) Open(c net.Conn) error {
	n.inbox = "_INBOX." + strings.NewReplacer(".", "-", ":", "-").Replace(c.LocalAddr().String())
	in := bufio.NewReader(c)
	if _, err := in.ReadString('\n'); err != nil { // INFO
		return err
	}
	stream := fmt.Sprintf(`{"name":"KV_%s","subjects":["$KV.%[1]s.>"],"retention":"limits","storage":"file","discard":"new",`+
		`"max_consumers":-1,"max_msgs":-1,"max_bytes":-1,"max_age":0,"max_msgs_per_subject":1,"num_replicas":1,"allow_rollup_hdrs":true}`, natsBucket)
	fmt.Fprintf(c, "CONNECT {\"verbose\":false,\"headers\":true}\r\nSUB %s 1\r\nPUB $JS.API.STREAM.CREATE.KV_%s %s %d\r\n%s\r\n",
		n.inbox, natsBucket, n.inbox, len(stream), stream)
	head, err := in.ReadString('\n')
	if head == natsPing {
		fmt.Fprint(c, natsPong)
		head, err = in.ReadString('\n')
	}
	if err != nil {
		return err
	}
	response, err := in.ReadString('\n')
	if err != nil {
		return err
	}
	if !strings.HasPrefix(head, "MSG ") || strings.Contains(response, `"error"`) {
		return fmt.Errorf("nats answered %q %q", head, response)
	}
	return nil
}

// Put appends a message whose receipt is sent to the inbox.
func (n *NATS) Put(b, key, value []byte) []byte {
	if n.ping {
		b, n.ping = append(b, natsPong...), false
	}
	b = fmt.Appendf(b, "PUB $KV.%s.%s %s %d\r\n", natsBucket, key, n.inbox, len(value))
	return append(append(b, value...), "\r\n"...)
}

// Response expects the receipt of a stored message.
func (n *NATS) Response(b []byte) (int, error) {
	if bytes.HasPrefix(b, []byte(natsPing)) {
		n.ping = true
		rest, err := n.Response(b[len(natsPing):])
		if rest > 0 {
			rest += len(natsPing)
		}
		return rest, err
	}
	end := bytes.Index(b, []byte("\r\n"))
	if end < 0 {
		return 0, nil
	}
	head := string(b[:end])
	size, err := strconv.Atoi(head[strings.LastIndexByte(head, ' ')+1:])
	if err != nil || !strings.HasPrefix(head, "MSG ") {
		return 0, fmt.Errorf("nats answered %q", head)
	}
	all := end + 2 + size + 2
	if len(b) < all {
		return 0, nil
	}
	if receipt := b[end+2 : all-2]; !bytes.Contains(receipt, []byte(`"seq"`)) {
		return 0, fmt.Errorf("nats answered %q", receipt)
	}
	return all, nil
}
