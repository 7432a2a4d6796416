// Package gateway translates HTTP and JSON to calls of the gRPC services. It does not
// implement any of them: every call passes through a gRPC connection, and is subject to the
// same limits, permissions and metrics as any other. The JSON and the texts of errors are
// those of etcd, since scripts compare them.
package gateway

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/url"
	"strings"

	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/etcdserverpb/gw"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/protocol/electionpb"
	"github.com/kvorum/kvorum/internal/protocol/extension"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/protocol/lockpb"
	"github.com/kvorum/kvorum/internal/protocol/requestid"
	"github.com/kvorum/kvorum/internal/transport/rpc"
)

// Paths are the paths that New's handler serves. Clients of etcd 3.3 use the second.
var Paths = []string{"/v3/", "/v3beta/"}

// ConsoleReads reports whether a path is one of the calls with which the console reads.
func ConsoleReads(path string) bool {
	switch path {
	case "/v3/kv/range", "/v3/watch", "/v3/lease/leases", "/v3/lease/timetolive", "/v3/cluster/member/list",
		"/v3/maintenance/status", "/v3/auth/status", "/v3/auth/user/get", "/v3/auth/user/list", "/v3/auth/role/get",
		"/v3/auth/role/list":
		return true
	}
	return false
}

// New returns the handler for Paths. It reads at most bodyBytesMax of a request, or of each
// message of a stream or a WebSocket. admit may be nil.
func New(conn grpc.ClientConnInterface, bodyBytesMax int64, admit Admit) (http.Handler, error) {
	conn = admitted{reportsOversize{conn}, admit}
	mux := runtime.NewServeMux(
		runtime.WithMarshalerOption(runtime.MIMEWildcard, &marshaler{JSONPb: runtime.JSONPb{
			MarshalOptions:   protojson.MarshalOptions{UseProtoNames: true},
			UnmarshalOptions: protojson.UnmarshalOptions{DiscardUnknown: true},
		}}),
		runtime.WithErrorHandler(refuse),
		runtime.WithStreamErrorHandler(statusOf),
		runtime.WithMetadata(certificate),
		runtime.WithMetadata(idempotencyKey),
		runtime.WithMetadata(noHandBack),
		runtime.WithIncomingHeaderMatcher(passesOn),
		runtime.WithOutgoingHeaderMatcher(responseHeader),
	)
	// This context would end streams together with the mux. Streams end with their
	// requests.
	ctx := context.Background()
	for _, err := range []error{
		gw.RegisterKVHandlerClient(ctx, mux, pb.NewKVClient(conn)),
		gw.RegisterWatchHandlerClient(ctx, mux, pb.NewWatchClient(conn)),
		gw.RegisterLeaseHandlerClient(ctx, mux, pb.NewLeaseClient(conn)),
		gw.RegisterClusterHandlerClient(ctx, mux, pb.NewClusterClient(conn)),
		gw.RegisterMaintenanceHandlerClient(ctx, mux, pb.NewMaintenanceClient(conn)),
		gw.RegisterAuthHandlerClient(ctx, mux, pb.NewAuthClient(conn)),
		lockpb.RegisterLockHandlerClient(ctx, mux, lockpb.NewLockClient(conn)),
		electionpb.RegisterElectionHandlerClient(ctx, mux, electionpb.NewElectionClient(conn)),
	} {
		if err != nil {
			return nil, err
		}
	}
	services := converted(mux)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if rest, old := strings.CutPrefix(r.URL.Path, "/v3beta/"); old {
			r = r.WithContext(r.Context()) // a shallow copy
			r.URL = &url.URL{Path: "/v3/" + rest, RawQuery: r.URL.RawQuery}
		}
		if isZeroTimeout(r.Header.Get(timeoutHeader)) {
			r = r.Clone(r.Context())
			r.Header.Del(timeoutHeader)
		}
		if upgrades(r) {
			serveSocket(w, r, bodyBytesMax, services)
			return
		}
		if streamsRequests(r.URL.Path) {
			serveStream(w, r, bodyBytesMax, services)
			return
		}
		r.Body = limited{http.MaxBytesReader(w, r.Body, bodyBytesMax)}
		services.ServeHTTP(w, r)
	}), nil
}

const timeoutHeader = "Grpc-Timeout"

// isZeroTimeout reports whether a value of timeoutHeader is zero in some unit. To etcd that means no timeout, whereas
// grpc-gateway would fail the call at once.
func isZeroTimeout(value string) bool {
	unit := strings.TrimLeft(value, "0")
	return unit != value && len(unit) == 1 && strings.Contains("HMSmun", unit)
}

// passesOn maps an HTTP header to gRPC metadata. Trace headers keep their names. As at etcd, Grpc-Metadata-NAME becomes
// NAME, which is how some clients send their token. A client cannot forge its address or certificate in this way, because
// the values that the gateway adds come last.
func passesOn(header string) (name string, passes bool) {
	if name := strings.ToLower(header); name == "traceparent" || name == "tracestate" {
		return name, true
	}
	return runtime.LegacyHeaderMatcher(header)
}

// responseHeader maps gRPC metadata to an HTTP header. The result of a request ID has the same name as below /api/v1.
func responseHeader(name string) (header string, passes bool) {
	if name == extension.ResultHeader {
		return name, true
	}
	return runtime.MetadataHeaderPrefix + name, true
}

// certificate passes on whose client certificate a request came with. grpc-gateway does the
// same with the address.
func certificate(_ context.Context, r *http.Request) metadata.MD {
	name := ""
	if r.TLS != nil && len(r.TLS.VerifiedChains) > 0 {
		name = r.TLS.VerifiedChains[0][0].Subject.CommonName
	}
	return metadata.Pairs(rpc.ForwardedCertificate, name)
}

// idempotencyKey passes on the ID of a request.
func idempotencyKey(_ context.Context, r *http.Request) metadata.MD {
	if id := r.Header.Get(requestid.Header); id != "" {
		return metadata.Pairs(requestid.Header, requestid.FromHTTP(id))
	}
	return nil
}

// noHandBack makes a member that cannot serve a request hold it, as etcd does. Clients of the gateway, such as Patroni, leave
// a member that is silent, but take an early error as final.
func noHandBack(context.Context, *http.Request) metadata.MD {
	return metadata.Pairs(extension.HandBackHeader, "false")
}

// limited returns the error of an oversized gRPC request for an oversized body.
type limited struct{ io.ReadCloser }

func (l limited) Read(p []byte) (int, error) {
	n, err := l.ReadCloser.Read(p)
	if _, ok := errors.AsType[*http.MaxBytesError](err); ok {
		err = fault.RequestTooLarge
	}
	return n, err
}

// refusal is the body of an error response. Clients of etcd up to 3.5 read "error", later ones
// the other fields.
type refusal struct {
	Error   string `json:"error"`
	Code    uint32 `json:"code"`
	Message string `json:"message"`
}

func refuse(ctx context.Context, _ *runtime.ServeMux, _ runtime.Marshaler, w http.ResponseWriter, r *http.Request, err error) {
	code := 0
	if direct, ok := errors.AsType[*runtime.HTTPStatusError](err); ok {
		code, err = direct.HTTPStatus, direct.Err
	}
	s := statusOf(ctx, err)
	if code == 0 {
		code = runtime.HTTPStatusFromCode(s.Code())
	}
	md, _ := runtime.ServerMetadataFromContext(ctx)
	if md.HeaderMD[extension.ResultHeader] != nil {
		w.Header().Set(extension.ResultHeader, md.HeaderMD[extension.ResultHeader][0])
	}
	w.Header().Del("Trailer")
	w.Header().Del("Transfer-Encoding")
	w.Header().Set("Content-Type", "application/json")
	if s.Code() == codes.Unauthenticated {
		w.Header().Set("WWW-Authenticate", s.Message())
	}
	if strings.Contains(strings.ToLower(r.Header.Get("TE")), "trailers") {
		for name, values := range md.TrailerMD {
			name = http.CanonicalHeaderKey(runtime.MetadataTrailerPrefix + name)
			w.Header().Add("Trailer", name)
			defer func() { w.Header()[name] = values }() // after the body
		}
	}
	w.WriteHeader(code)
	// the client may have disconnected
	_, _ = w.Write(compact(refusal{Error: s.Message(), Code: uint32(s.Code()), Message: s.Message()}))
}

// streamRefusal is the field "error" in the last line of a stream that has failed. Clients of etcd up to 3.5 read the last three
// fields.
type streamRefusal struct {
	Code       int32  `json:"code"`
	Message    string `json:"message"`
	GRPCCode   int32  `json:"grpc_code"`
	HTTPCode   int    `json:"http_code"`
	HTTPStatus string `json:"http_status"`
}

// statusMessage is google.rpc.Status.
type statusMessage interface {
	GetCode() int32
	GetMessage() string
}

func refuseStream(s statusMessage) []byte {
	code := runtime.HTTPStatusFromCode(codes.Code(s.GetCode()))
	return compact(map[string]streamRefusal{"error": {s.GetCode(), s.GetMessage(), s.GetCode(), code, http.StatusText(code)}})
}

// compact encodes v without the HTML escapes of encoding/json.
func compact(v any) []byte {
	var b bytes.Buffer
	e := json.NewEncoder(&b)
	e.SetEscapeHTML(false)
	if err := e.Encode(v); err != nil {
		panic("gateway: strings and numbers always encode: " + err.Error())
	}
	return bytes.TrimSuffix(b.Bytes(), []byte("\n"))
}

// marshaler removes the white space of protojson, which varies between builds to prevent
// programs from relying on it. Scripts do.
type marshaler struct{ runtime.JSONPb }

func (m *marshaler) Marshal(v any) ([]byte, error) {
	// grpc-gateway has no handler for the error of a stream that could add fields.
	if line, ok := v.(map[string]proto.Message); ok {
		if s, ok := line["error"].(statusMessage); ok {
			return refuseStream(s), nil
		}
	}
	loose, err := m.JSONPb.Marshal(v)
	if err != nil {
		return nil, err
	}
	tight := bytes.NewBuffer(loose[:0]) // in place: the output never overtakes the input
	if err := json.Compact(tight, loose); err != nil {
		return nil, err
	}
	return tight.Bytes(), nil
}

func (m *marshaler) NewEncoder(w io.Writer) runtime.Encoder {
	return runtime.EncoderFunc(func(v any) error {
		b, err := m.Marshal(v)
		if err != nil {
			return err
		}
		_, err = w.Write(append(b, '\n'))
		return err
	})
}
