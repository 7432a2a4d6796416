package gate

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/monitoring/metric"
	"github.com/kvorum/kvorum/internal/protocol/fault"
)

func TestClients_AreCountedByVersion(t *testing.T) {
	f := new(metric.Registry).Counters("calls", "", "type", "client_api_version")
	c := newVersions(f)
	with := func(version string) context.Context {
		return metadata.NewIncomingContext(t.Context(), metadata.Pairs("client-api-version", version))
	}
	for _, ctx := range []context.Context{t.Context(), with("3.7.3"), with("3.7.3")} {
		if err := c.count(ctx, false); err != nil {
			t.Fatal(err)
		}
	}
	if err := c.count(with("3.7.3"), true); err != nil {
		t.Fatal(err)
	}
	if err := c.count(with("\xff"), false); !errors.Is(err, fault.InvalidClientAPI) {
		t.Errorf("not text: %v", err)
	}
	for labels, want := range map[[2]string]uint64{
		{"unary", "unknown"}: 1, {"unary", "3.7.3"}: 2, {"stream", "3.7.3"}: 1,
	} {
		if got := f.With(labels[:]...).Value(); got != want {
			t.Errorf("%v: %d, want %d", labels, got, want)
		}
	}

	// The number of series is limited.
	for i := range 10 * versionsMax {
		if err := c.count(with(fmt.Sprint("v", i)), false); err != nil {
			t.Fatal(err)
		}
	}
	series := 0
	f.Each(func([]string, *metric.Counter) { series++ })
	if series > 2*(versionsMax+1) {
		t.Errorf("%d series", series)
	}
}

func TestStatusOf_FindsWrappedFaults(t *testing.T) {
	for _, f := range fault.All {
		wrapped := fmt.Errorf("api: %w", fmt.Errorf("replica: %w", errors.Join(context.DeadlineExceeded, f)))
		for _, err := range []error{f, wrapped} {
			got := status.Convert(StatusOf(err))
			if got.Code() != codes.Code(f.Code) || got.Message() != f.Text {
				t.Errorf("%v: %v %q", err, got.Code(), got.Message())
			}
		}
	}
}

func TestStatusOf_KeepsOtherErrors(t *testing.T) {
	for _, c := range []struct {
		err  error
		code codes.Code
		text string
	}{
		{context.Canceled, codes.Canceled, "context canceled"},
		{fmt.Errorf("barrier: %w", context.DeadlineExceeded), codes.DeadlineExceeded, "context deadline exceeded"},
		{errors.New("disk on fire"), codes.Unknown, "disk on fire"},
		{status.Error(codes.Unimplemented, "not here"), codes.Unimplemented, "not here"},
	} {
		if got := status.Convert(StatusOf(c.err)); got.Code() != c.code || got.Message() != c.text {
			t.Errorf("%v: %v %q, want %v %q", c.err, got.Code(), got.Message(), c.code, c.text)
		}
	}
	if StatusOf(nil) != nil {
		t.Error("no error became one")
	}
}
