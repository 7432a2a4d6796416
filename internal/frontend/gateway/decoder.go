package gateway

import (
	"encoding/json"
	"io"

	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/protocol/lists"
)

// NewDecoder returns a decoder that counts the elements of each request before it decodes them.
func (m *marshaler) NewDecoder(r io.Reader) runtime.Decoder {
	values := json.NewDecoder(r)
	return runtime.DecoderFunc(func(v any) error {
		if body, isStream := r.(*streamBody); isStream {
			body.left = body.bytesMax
		}
		var text json.RawMessage
		if err := values.Decode(&text); err != nil {
			return err
		}
		request := v.(proto.Message) // each method takes its whole request from the body
		if !lists.FitJSON(text, lists.ElementsMax) {
			return lists.Refusal(request.ProtoReflect().Descriptor())
		}
		return m.UnmarshalOptions.Unmarshal(text, request)
	})
}
