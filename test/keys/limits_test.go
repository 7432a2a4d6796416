package keys

import (
	"bytes"
	"fmt"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/kvorum/kvorum/test/internal/cluster"
)

// floodElements is the length of a list that fits into a request if its elements are empty, and takes 50 MiB or more to decode.
const floodElements = 600_000

// withinMemory fails if the process allocates more during a request than a few copies of the largest body that a route accepts. No other
// test may run at the same time.
func withinMemory(t *testing.T, name string, request func()) {
	t.Helper()
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	request()
	runtime.ReadMemStats(&after)
	if allocated := after.TotalAlloc - before.TotalAlloc; allocated > 32<<20 {
		t.Errorf("%s: the refusal has allocated %d MiB", name, allocated>>20)
	}
}

// atMemberAndProxy runs a test at a member, and at a proxy that decodes requests because it has a namespace.
func atMemberAndProxy(t *testing.T, test func(*testing.T, cluster.User)) {
	cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
		test(t, c.User())
		test(t, c.User().ViaProxy("team"))
	})
}

// A schema describes JSON in the OpenAPI description.
type schema struct {
	Ref        string   `yaml:"$ref"`
	AllOf      []schema `yaml:"allOf"`
	Items      *schema
	Properties map[string]schema
}

func jsonFlood(element string) string {
	return "[" + strings.Repeat(element+",", floodElements) + element + "]"
}

// floods returns a value for each list in the schema, in which that list is too long.
func (s schema) floods(named map[string]schema) (all []string) {
	switch {
	case s.Ref != "":
		return named[strings.TrimPrefix(s.Ref, "#/components/schemas/")].floods(named)
	case len(s.AllOf) > 0:
		return s.AllOf[0].floods(named)
	case s.Items != nil && s.Items.Ref != "":
		return []string{jsonFlood("{}")}
	case s.Items != nil:
		return []string{jsonFlood(`""`)}
	}
	for name, property := range s.Properties {
		for _, flood := range property.floods(named) {
			all = append(all, fmt.Sprintf("{%q:%s}", name, flood))
		}
	}
	return all
}

func TestLimits_RoutesRefuseBeforeDecoding(t *testing.T) {
	atMemberAndProxy(t, func(t *testing.T, u cluster.User) {
		var description struct {
			Paths map[string]map[string]struct {
				Body struct {
					Content map[string]struct{ Schema schema }
				} `yaml:"requestBody"`
			}
			Components struct{ Schemas map[string]schema }
		}
		cluster.Must(t, yaml.Unmarshal([]byte(u.Want("GET openapi.yaml", "", 200, "").Body), &description))
		oversized, lists := strings.Repeat(" ", 8<<20+1), 0
		bodies := map[string][]string{
			"POST /v3/kv/txn":             {`{"success":[{"request_txn":{"compare":` + jsonFlood("{}") + `}}]}`, oversized},
			"POST /v3/cluster/member/add": {`{"peerURLs":` + jsonFlood(`""`) + `}`},
			"POST queues/q/take":          {oversized}, // parameters in a body
		}
		for path, operations := range description.Paths {
			for method, operation := range operations {
				for _, content := range operation.Body.Content {
					request := strings.ToUpper(method) + " " + regexp.MustCompile(`\{\w+\}`).ReplaceAllString(path[1:], "1") + requiredQueries[path]
					floods := content.Schema.floods(description.Components.Schemas)
					bodies[request], lists = append(floods, oversized), lists+len(floods)
				}
			}
		}
		if lists == 0 {
			t.Error("no route takes a list")
		}
		refusal := regexp.MustCompile(`too large|larger than|too many operations|split it|does not serve this path`)
		for request, bodies := range bodies {
			for _, body := range bodies {
				withinMemory(t, request, func() {
					if r := u.Send(request, body); r.Status < 400 || !refusal.MatchString(r.Body) {
						t.Errorf("%s with %.20q: %d %.200s", request, body, r.Status, r.Body)
					}
				})
			}
		}
	})
}

func TestLimits_V2DecodesNoFlood(t *testing.T) {
	cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
		form, list := strings.Repeat("ttl=x&", floodElements), `[`+strings.Repeat(`"",`, 300_000)+`""]`
		for _, tt := range []struct{ request, contentType, body, want string }{
			{"PUT /v2/keys/a", "application/x-www-form-urlencoded", form, "ttl"},
			{"POST /v2/members", "application/json", `{"peerURLs":` + list + `}`, "too large"},
			{"PUT /v2/auth/users/ann", "application/json", `{"user":"ann","roles":` + list + `}`, "Invalid JSON"},
		} {
			withinMemory(t, tt.request, func() { c.User().With("Content-Type", tt.contentType).Want(tt.request, tt.body, 400, tt.want) })
		}
	})
}

// requiredQueries are the parameters without which a route does not read its body.
var requiredQueries = map[string]string{
	"/kv": "?key=k", "/fenced": "?key=k&fence=l:1", "/releases/edit": "?prefix=/a/", "/releases/forecast": "?prefix=/a/",
}

// protoFloods returns an encoded message for each repeated field below a type, in which that list is too long.
func protoFloods(d protoreflect.MessageDescriptor, outer ...protoreflect.MessageDescriptor) (all [][]byte) {
	if slices.Contains(outer, d) {
		return nil
	}
	for i := range d.Fields().Len() {
		field := d.Fields().Get(i)
		block := func(content []byte) []byte {
			return protowire.AppendBytes(protowire.AppendTag(nil, field.Number(), protowire.BytesType), content)
		}
		switch {
		case field.IsPacked():
			all = append(all, block(make([]byte, floodElements)))
		case field.IsList():
			all = append(all, bytes.Repeat(block(nil), floodElements))
		}
		if field.Message() != nil {
			for _, flood := range protoFloods(field.Message(), append(outer, d)...) {
				all = append(all, block(flood))
			}
		}
	}
	return all
}

func TestLimits_RPCsRefuseBeforeDecoding(t *testing.T) {
	floods := map[string][][]byte{}
	for file := range protoregistry.GlobalFiles.RangeFiles {
		if !regexp.MustCompile(`^(etcdserverpb|v3|kvorum)`).MatchString(string(file.Package())) {
			continue
		}
		for i := range file.Services().Len() {
			service := file.Services().Get(i)
			for j := range service.Methods().Len() {
				m := service.Methods().Get(j)
				floods[fmt.Sprintf("/%s/%s", service.FullName(), m.Name())] = protoFloods(m.Input())
			}
		}
	}
	if len(floods["/kvorum.queue.Queues/Enqueue"]) == 0 {
		t.Fatal("the batch of jobs is not among the lists")
	}
	atMemberAndProxy(t, func(t *testing.T, u cluster.User) {
		conn := u.Conn()
		for method, floods := range floods {
			for _, flood := range floods {
				withinMemory(t, method, func() {
					request := new(emptypb.Empty)
					request.ProtoReflect().SetUnknown(flood)
					stream, err := conn.NewStream(t.Context(), &grpc.StreamDesc{}, method)
					cluster.Must(t, err)
					cluster.Must(t, stream.SendMsg(request))
					s := status.Convert(stream.RecvMsg(new(emptypb.Empty)))
					if s.Code() != codes.InvalidArgument || !regexp.MustCompile(`too large|too many operations`).MatchString(s.Message()) {
						t.Errorf("%s: %v", method, s)
					}
				})
			}
		}
	})
}
