package lists

import (
	"encoding/json"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/kvorum/kvorum/internal/protocol/heartbeatpb"
)

func arrayElements(value any) (n int) {
	switch value := value.(type) {
	case []any:
		for _, element := range value {
			n += 1 + arrayElements(element)
		}
	case map[string]any:
		for _, member := range value {
			n += arrayElements(member)
		}
	}
	return n
}

func FuzzFitJSON(f *testing.F) {
	f.Add(`{"jobs":[{},{"a":[1,[],"[,]"]},null],"b":{"c":[true]}}`)
	f.Add(`[[],[[]]]`)
	f.Add(`"text"`)
	f.Fuzz(func(t *testing.T, text string) {
		var value any
		FitJSON([]byte(text), 0) // must not panic
		if json.Unmarshal([]byte(text), &value) != nil {
			return
		}
		n := arrayElements(value)
		if n > 0 && FitJSON([]byte(text), n-1) {
			t.Errorf("%s fits into less than its %d elements", text, n)
		}
		if plain, _ := json.Marshal(value); !FitJSON(plain, n) { // the text may repeat names
			t.Errorf("%s does not fit into its %d elements", plain, n)
		}
	})
}

func listElements(m protoreflect.Message) (n int) {
	for field, value := range m.Range {
		switch {
		case field.IsList():
			n += value.List().Len()
			for i := 0; i < value.List().Len() && field.Message() != nil; i++ {
				n += listElements(value.List().Get(i).Message())
			}
		case field.Message() != nil:
			n += listElements(value.Message())
		}
	}
	return n
}

func FuzzFitProto(f *testing.F) {
	nested := &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: &pb.TxnRequest{Compare: []*pb.Compare{{}, {}}}}}
	requests := []proto.Message{
		&pb.TxnRequest{Success: []*pb.RequestOp{{}, nested}},
		&heartbeatpb.Request{Holdings: []*heartbeatpb.Holding{{Leases: []int64{1, -1, 300}}}},
		&pb.MemberAddRequest{PeerURLs: []string{"", "url"}},
	}
	for _, request := range requests {
		encoded, _ := proto.Marshal(request)
		f.Add(encoded)
	}
	f.Fuzz(func(t *testing.T, encoded []byte) {
		for _, request := range requests {
			m := request.ProtoReflect().New()
			FitProto(encoded, m.Descriptor(), 0) // must not panic
			if (proto.UnmarshalOptions{DiscardUnknown: true}).Unmarshal(encoded, m.Interface()) != nil {
				continue
			}
			n := listElements(m)
			if n > 0 && FitProto(encoded, m.Descriptor(), n-1) {
				t.Errorf("%v fits into less than its %d elements", m.Interface(), n)
			}
			if plain, _ := proto.Marshal(m.Interface()); !FitProto(plain, m.Descriptor(), n) {
				t.Errorf("%v does not fit into its %d elements", m.Interface(), n)
			}
		}
	})
}
