//go:build process

package compat

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"sort"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"
	"github.com/google/go-cmp/cmp"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/encoding/gzip"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/kvorum/kvorum/internal/testenv/process"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

// TestScripts runs each script in testdata with a new server. The commands are:
//
//	server [flag=value ...]   start a new server with these flags
//	grpc Service/Method       send the input, a message in protobuf's text format
//	http METHOD               send a request to the path in the first line; the rest is its body
//	watch answers=N           send each line on a watch stream, and print N responses
//	await-no-leader           wait until the server knows no leader
//
// The input of grpc and http may begin with lines of the form "> NAME: VALUE", which are request headers. With the
// argument headers, they print all headers and trailers of the response. With gzip, grpc compresses its request.
//
// Arguments of grpc: times=N repeats the input N times in one message, with
// {{i}} replaced by the count. field=(a,b) sends a message for each value of a
// field, in all combinations. calls=N sends N messages, with {{i}}, and prints
// the last response; until=error stops at the first error.
//
// Other arguments: loose hides revisions, and quiet all but errors. as=NAME names the case for
// allowed.txt. cors sends the headers of a web page, and prints the response
// headers for it. watch uses the stream of the previous watch, or a new one
// with new; with last it closes the stream for sending.
//
// In the input, {{x*100}} is replaced by a hundred x, <<text *100>> by a
// hundred times the text, {{member}} by the ID of the server's member, and
// {{token}} by the last token that the server has returned.
func TestScripts(t *testing.T) {
	if rewriting() && !process.Reference() {
		t.Fatal("responses are recorded from a real etcd: set -server")
	}
	scripts, err := filepath.Glob("testdata/*.script")
	if err != nil || len(scripts) == 0 {
		t.Fatalf("no scripts: %v", err)
	}
	allow := readAllowed(t)
	ran := map[string]bool{}
	for _, path := range scripts {
		name := strings.TrimSuffix(filepath.Base(path), ".script")
		t.Run(name, func(t *testing.T) {
			ran[name] = true // unless -run left it out
			s := &script{name: name, allow: allow}
			datadriven.RunTest(t, path, s.run)
			for _, difference := range s.differences {
				t.Error(difference)
			}
		})
	}
	for key, entry := range allow {
		if name, _, _ := strings.Cut(key, " "); ran[name] && !entry.used && !process.Reference() {
			t.Errorf("allowed.txt: %s no longer differs; remove its line", key)
		}
	}
}

func rewriting() bool { return flag.Lookup("rewrite").Value.String() == "true" }

type script struct {
	name  string
	allow map[string]*allowed

	server *process.Server
	conn   *grpc.ClientConn

	watching *watching
	token    string      // from the last login
	header   http.Header // of the current request

	differences []string
}

func (s *script) run(t *testing.T, d *datadriven.TestData) string {
	var response string
	if strings.Contains(d.Input, "{{member}}") {
		d.Input = strings.ReplaceAll(d.Input, "{{member}}", s.member(t))
	}
	d.Input = s.cutHeader(d.Input)
	switch d.Cmd {
	case "await-no-leader":
		s.awaitNoLeader(t)
		return ""
	case "server":
		s.start(t, d.CmdArgs)
		return ""
	case "grpc":
		response = s.grpc(t, d)
	case "watch":
		response = s.watch(t, d)
	case "http":
		response = s.http(t, d)
	default:
		d.Fatalf(t, "unknown command %q", d.Cmd)
	}
	if has(d, "quiet") && !strings.HasPrefix(response, "error") {
		return ""
	}
	if login := tokenField.FindStringSubmatch(response); login != nil {
		s.token = login[1]
		response = strings.ReplaceAll(response, s.token, "TOKEN")
	}
	response = s.normalise(response)
	if has(d, "loose") {
		response = revision.ReplaceAllString(response, "${1}#")
	}
	if rewriting() {
		return response
	}
	for key, entry := range s.allow {
		if entry.drop != nil && strings.HasPrefix(key, s.name+" ") {
			dropped := entry.drop.ReplaceAllString(response, "")
			entry.used = entry.used || dropped != response
			response = dropped
		}
	}
	if response == d.Expected {
		return response
	}
	if entry := s.allow[s.name+" "+argument(d, "as")]; entry != nil && !process.Reference() {
		entry.used = true
		return d.Expected
	}
	// Reported later, so that the script continues and prints all differences.
	s.differences = append(s.differences, fmt.Sprintf("%s: %s\n%s\n-etcd +this server:\n%s",
		d.Pos, d.Cmd, clip(d.Input), cmp.Diff(lines(d.Expected), lines(response))))
	return d.Expected
}

var tokenField = regexp.MustCompile(`\btoken"?:"([^"]+)"`)

// cutHeader sets the headers of the request, and returns the rest of its input.
func (s *script) cutHeader(input string) string {
	s.header = http.Header{}
	for strings.HasPrefix(input, "> ") {
		var line string
		line, input, _ = strings.Cut(input[len("> "):], "\n")
		name, value, _ := strings.Cut(line, ": ")
		s.header.Add(name, strings.ReplaceAll(value, "{{token}}", s.token))
	}
	return input
}

func (s *script) awaitNoLeader(t *testing.T) {
	wait.For(t, "the loss of the leader", func() bool {
		status, err := pb.NewMaintenanceClient(s.conn).Status(t.Context(), &pb.StatusRequest{})
		return err == nil && status.Leader == 0
	})
}

// renderHeader returns a line for each value of some headers or trailers, except those that say nothing about the API.
func renderHeader(kind string, header map[string][]string) string {
	var out strings.Builder
	for _, name := range slices.Sorted(maps.Keys(header)) {
		if name == "Date" || name == "Content-Length" || strings.HasPrefix(name, "Access-Control-") {
			continue
		}
		for _, value := range header[name] {
			fmt.Fprintf(&out, "%s %s: %s\n", kind, name, value)
		}
	}
	return out.String()
}

func lines(text string) []string { return strings.Split(strings.TrimSuffix(text, "\n"), "\n") }

func clip(text string) string { return text[:min(len(text), 300)] }

func (s *script) start(t *testing.T, args []datadriven.CmdArg) {
	var flags []string
	for _, arg := range args {
		flags = append(flags, "--"+arg.Key+"="+strings.Join(arg.Vals, ","))
	}
	s.server = process.Start(t, process.Options{Flags: flags})
	s.conn = s.server.Dial(t)
	s.watching = nil
}

func (s *script) running(t *testing.T) *process.Server {
	if s.server == nil {
		s.start(t, nil)
	}
	return s.server
}

// member returns the ID of the server's member.
func (s *script) member(t *testing.T) string {
	s.running(t)
	ctx, cancel := context.WithTimeout(context.Background(), callTime)
	defer cancel()
	status, err := pb.NewMaintenanceClient(s.conn).Status(ctx, &pb.StatusRequest{})
	if err != nil {
		t.Fatal(err)
	}
	return strconv.FormatUint(status.Header.MemberId, 10)
}

// callTime is the timeout of each request.
const callTime = time.Minute

func (s *script) grpc(t *testing.T, d *datadriven.TestData) string {
	s.running(t)
	method := positional(d, 0)
	body := expand(d.Input)
	if n := number(t, d, "times"); n > 0 {
		var all strings.Builder
		for i := range n {
			all.WriteString(strings.ReplaceAll(body, "{{i}}", strconv.Itoa(i)) + "\n")
		}
		body = all.String()
	}
	if n := number(t, d, "calls"); n > 0 {
		var response string
		for i := range n {
			response = s.call(t, d, method, strings.ReplaceAll(body, "{{i}}", strconv.Itoa(i)))
			if argument(d, "until") == "error" && strings.HasPrefix(response, "error ") {
				return response
			}
		}
		return response
	}
	var out strings.Builder
	for _, fields := range combinations(d.CmdArgs) {
		if fields != "" {
			fmt.Fprintf(&out, "%s\n", fields)
		}
		response := s.call(t, d, method, body+"\n"+fields)
		if fields != "" {
			response = "  " + strings.ReplaceAll(strings.TrimSuffix(response, "\n"), "\n", "\n  ") + "\n"
		}
		out.WriteString(response)
	}
	return out.String()
}

// call sends a request whose types come from the descriptors of the API.
func (s *script) call(t *testing.T, d *datadriven.TestData, name, body string) (response string) {
	ctx, cancel := context.WithTimeout(context.Background(), callTime)
	defer cancel()
	for name, values := range s.header {
		for _, value := range values {
			ctx = metadata.AppendToOutgoingContext(ctx, name, value)
		}
	}
	var header, trailer metadata.MD
	options := []grpc.CallOption{grpc.Header(&header), grpc.Trailer(&trailer)}
	if has(d, "gzip") {
		options = append(options, grpc.UseCompressor(gzip.Name))
	}
	if has(d, "headers") {
		defer func() { response = renderHeader("header", header) + response + renderHeader("trailer", trailer) }()
	}
	if meta := argument(d, "meta"); meta != "" {
		key, value, _ := strings.Cut(meta, ":")
		ctx = metadata.AppendToOutgoingContext(ctx, key, value)
	}
	service, method, ok := strings.Cut(name, "/")
	if !ok {
		d.Fatalf(t, "want Service/Method, got %q", name)
	}
	if !strings.Contains(service, ".") {
		service = "etcdserverpb." + service
	}
	full := "/" + service + "/" + method
	desc := methodOf(service, method)
	if desc == nil {
		// An unknown method, to test the error.
		empty := newMessage("etcdserverpb.CompactionResponse")
		err := s.conn.Invoke(ctx, full, empty, newMessage("etcdserverpb.CompactionResponse"))
		return renderError(err)
	}
	req := newMessage(desc.Input().FullName())
	if err := prototext.Unmarshal([]byte(body), req); err != nil {
		d.Fatalf(t, "request: %v", err)
	}
	resp := newMessage(desc.Output().FullName())
	if !desc.IsStreamingServer() {
		if err := s.conn.Invoke(ctx, full, req, resp, options...); err != nil {
			return renderError(err)
		}
		return render(resp)
	}
	stream, err := s.conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, full, options...)
	if err == nil {
		err = errors.Join(stream.SendMsg(req), stream.CloseSend())
	}
	if err != nil && !errors.Is(err, io.EOF) { // after io.EOF, RecvMsg returns the reason
		return renderError(err)
	}
	// Servers may split a long response differently: compare the merged one.
	for {
		piece := newMessage(desc.Output().FullName())
		switch err := stream.RecvMsg(piece); {
		case errors.Is(err, io.EOF):
			return render(resp)
		case err != nil:
			return renderError(err)
		}
		proto.Merge(resp, piece)
	}
}

func methodOf(service, method string) protoreflect.MethodDescriptor {
	desc, err := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(service))
	if err != nil {
		return nil
	}
	s, ok := desc.(protoreflect.ServiceDescriptor)
	if !ok {
		return nil
	}
	return s.Methods().ByName(protoreflect.Name(method))
}

func newMessage(name protoreflect.FullName) proto.Message {
	mt, err := protoregistry.GlobalTypes.FindMessageByName(name)
	if err != nil {
		panic(fmt.Sprintf("compat: no message %s: %v", name, err))
	}
	return mt.New().Interface()
}

func renderError(err error) string {
	st := status.Convert(err)
	return fmt.Sprintf("error %s: %s\n", st.Code(), st.Message())
}

func (s *script) http(t *testing.T, d *datadriven.TestData) (response string) {
	server := s.running(t)
	path, body, _ := strings.Cut(expand(d.Input), "\n")
	method := positional(d, 0)
	req, err := http.NewRequest(method, server.ClientURL()+path, strings.NewReader(body))
	if err != nil {
		d.Fatalf(t, "%v", err)
	}
	maps.Copy(req.Header, s.header)
	if meta := argument(d, "header"); meta != "" {
		key, value, _ := strings.Cut(meta, ":")
		req.Header.Set(key, value)
	}
	if has(d, "cors") {
		req.Header.Set("Origin", "http://page.example")
	}
	client := http.Client{Timeout: callTime, CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
	resp, err := client.Do(req)
	if err != nil {
		return "error: " + err.Error() + "\n"
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		return "error: " + err.Error() + "\n"
	}
	var out strings.Builder
	fmt.Fprintln(&out, resp.StatusCode)
	headers := []string{"Content-Type", "Grpc-Metadata-Content-Type", "Allow", "Location"}
	if has(d, "cors") {
		headers = append(headers, "Access-Control-Allow-Origin", "Access-Control-Allow-Methods", "Access-Control-Allow-Headers")
	}
	if has(d, "headers") {
		headers = nil
		out.WriteString(renderHeader("header", resp.Header))
		defer func() { response += renderHeader("trailer", resp.Trailer) }()
	}
	for _, name := range headers {
		for _, value := range resp.Header.Values(name) {
			fmt.Fprintf(&out, "%s: %s\n", name, value)
		}
	}
	// protobuf's JSON encoder deliberately changes white space between builds.
	var compact bytes.Buffer
	if json.Compact(&compact, text) == nil {
		ending := "\n"
		if !bytes.HasSuffix(text, []byte("\n")) {
			ending = "<no newline>\n"
		}
		out.WriteString(compact.String() + ending)
		return out.String()
	}
	if strings.HasPrefix(path, "/readyz") {
		text = sortedLines(text) // etcd prints them in random order
	}
	fmt.Fprintf(&out, "%q\n", text)
	return out.String()
}

// normalised are the parts of responses that differ from run to run.
var normalised = []struct {
	pattern *regexp.Regexp
	with    string
}{
	{regexp.MustCompile(`\b((?:cluster_id|member_id|ID|leader|raft_term|raftTerm|raftIndex|raftAppliedIndex|dbSize|dbSizeInUse|db_size|hash|compact_hash|memberID|DbSize)"?:"?)[1-9]\d*`), "${1}#"},
	// white space in protobuf's text format, which changes from build to build
	{regexp.MustCompile(`memberID:# +alarm`), "memberID:# alarm"},
	{regexp.MustCompile("proto:\u00a0"), "proto: "},
}

var revision = regexp.MustCompile(`\b(revision"?:"?)[1-9]\d*`)

func (s *script) normalise(response string) string {
	for _, n := range normalised {
		response = n.pattern.ReplaceAllString(response, n.with)
	}
	response = strings.ReplaceAll(response, s.server.ClientAddr, "CLIENT")
	return strings.ReplaceAll(response, s.server.PeerAddr, "PEER")
}

var repeated = regexp.MustCompile(`\{\{(.)\*(\d+)\}\}|<<(.+?) \*(\d+)>>`)

func expand(text string) string {
	return repeated.ReplaceAllStringFunc(text, func(m string) string {
		parts := repeated.FindStringSubmatch(m)
		n, _ := strconv.Atoi(parts[2] + parts[4])
		return strings.Repeat(parts[1]+parts[3], n)
	})
}

// combinations returns all combinations of the values of arguments with several.
func combinations(args []datadriven.CmdArg) []string {
	all := []string{""}
	for _, arg := range args {
		if len(arg.Vals) < 2 {
			continue
		}
		var longer []string
		for _, fields := range all {
			for _, value := range arg.Vals {
				longer = append(longer, strings.TrimSpace(fields+" "+arg.Key+":"+value))
			}
		}
		all = longer
	}
	return all
}

func has(d *datadriven.TestData, word string) bool {
	for _, arg := range d.CmdArgs {
		if arg.Key == word && len(arg.Vals) == 0 {
			return true
		}
	}
	return false
}

// sortedLines sorts all lines but the last.
func sortedLines(text []byte) []byte {
	lines := strings.SplitAfter(string(text), "\n")
	if len(lines) > 2 {
		sort.Strings(lines[:len(lines)-2])
	}
	return []byte(strings.Join(lines, ""))
}

func positional(d *datadriven.TestData, n int) string {
	var words []string
	for _, arg := range d.CmdArgs {
		if len(arg.Vals) == 0 {
			words = append(words, arg.Key)
		}
	}
	if n >= len(words) {
		return ""
	}
	return words[n]
}

func argument(d *datadriven.TestData, key string) string {
	for _, arg := range d.CmdArgs {
		if arg.Key == key && len(arg.Vals) == 1 {
			return arg.Vals[0]
		}
	}
	return ""
}

func number(t *testing.T, d *datadriven.TestData, key string) int {
	text := argument(d, key)
	if text == "" {
		return 0
	}
	n, err := strconv.Atoi(text)
	if err != nil {
		d.Fatalf(t, "%s: %v", key, err)
	}
	return n
}

// allowed is an allowed difference from etcd.
type allowed struct {
	drop *regexp.Regexp // additional output of this server; nil: the whole case may differ
	used bool
}

var allowedLine = regexp.MustCompile("^(\\S+) (?:drop `(.+)`|(\\S+)): (.+)$")

// readAllowed returns the differences in allowed.txt by script and case or
// pattern.
func readAllowed(t *testing.T) map[string]*allowed {
	text, err := os.ReadFile("testdata/allowed.txt")
	if err != nil {
		t.Fatal(err)
	}
	all := map[string]*allowed{}
	for line := range strings.Lines(string(text)) {
		line = strings.TrimSpace(line)
		if line == "" || strings.HasPrefix(line, "#") {
			continue
		}
		parts := allowedLine.FindStringSubmatch(line)
		if parts == nil {
			t.Fatalf("allowed.txt: not a script, a case and a reason: %q", line)
		}
		entry := &allowed{}
		if parts[2] != "" {
			entry.drop = regexp.MustCompile(parts[2])
		}
		all[parts[1]+" "+parts[2]+parts[3]] = entry
	}
	return all
}

// render returns a message as text with a field in each line. protobuf's own
// text format changes its white space from build to build.
func render(m proto.Message) string {
	parts := renderFields(m.ProtoReflect())
	if len(parts) == 0 {
		return "(empty)\n"
	}
	return strings.Join(parts, "\n") + "\n"
}

// renderFields returns each set field as name:value. Consecutive equal ones are
// combined, with their number.
func renderFields(r protoreflect.Message) []string {
	var parts []string
	same := 1
	add := func(part string) {
		if n := len(parts); n > 0 && strings.TrimSuffix(parts[n-1], fmt.Sprintf(" (%d times)", same)) == part {
			same++
			parts[n-1] = fmt.Sprintf("%s (%d times)", part, same)
			return
		}
		same = 1
		parts = append(parts, part)
	}
	for _, f := range setFields(r) {
		v := r.Get(f)
		if !f.IsList() {
			add(fmt.Sprintf("%s:%s", f.Name(), renderValue(f, v)))
			continue
		}
		for i := range v.List().Len() {
			add(fmt.Sprintf("%s:%s", f.Name(), renderValue(f, v.List().Get(i))))
		}
	}
	return parts
}

func setFields(r protoreflect.Message) []protoreflect.FieldDescriptor {
	var fields []protoreflect.FieldDescriptor
	r.Range(func(f protoreflect.FieldDescriptor, _ protoreflect.Value) bool {
		fields = append(fields, f)
		return true
	})
	sort.Slice(fields, func(i, j int) bool { return fields[i].Number() < fields[j].Number() })
	if unknown := r.GetUnknown(); len(unknown) > 0 && !isHistoryField(r) {
		panic(fmt.Sprintf("compat: unknown fields %x in %s", unknown, r.Descriptor().FullName()))
	}
	return fields
}

func renderValue(f protoreflect.FieldDescriptor, v protoreflect.Value) string {
	switch f.Kind() {
	case protoreflect.MessageKind:
		return "{" + strings.Join(renderFields(v.Message()), " ") + "}"
	case protoreflect.BytesKind:
		return quoteShort(string(v.Bytes()))
	case protoreflect.StringKind:
		return quoteShort(v.String())
	case protoreflect.EnumKind:
		if value := f.Enum().Values().ByNumber(v.Enum()); value != nil {
			return string(value.Name())
		}
		return strconv.Itoa(int(v.Enum()))
	}
	return v.String()
}

// quoteShort quotes a string, abbreviated if it is long.
func quoteShort(s string) string {
	if len(s) > 200 {
		return fmt.Sprintf("%q...(%d bytes)", s[:10], len(s))
	}
	return strconv.Quote(s)
}
