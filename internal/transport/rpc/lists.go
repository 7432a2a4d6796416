package rpc

import (
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/kvorum/kvorum/internal/protocol/lists"
)

// requestType returns the type of a method's requests, or nil if the program has no description of it.
func requestType(service, name string) protoreflect.MessageDescriptor {
	d, _ := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(service + "." + name))
	if m, ok := d.(protoreflect.MethodDescriptor); ok {
		return m.Input()
	}
	return nil
}

// checkLists returns an error if an uncompressed request has too many elements. Every request passes it before it is decoded.
func (s *stream) checkLists(request []byte) error {
	d := s.method.request
	if d == nil || s.head.codec != nil || lists.FitProto(request, d, lists.ElementsMax) {
		return nil
	}
	f := lists.Refusal(d)
	return status.Error(codes.Code(f.Code), f.Text)
}
