package standby

import (
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/protocol/commandpb"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/protocol/followpb"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/system/pause"
)

// promotionTimeout limits a promotion. It continues even if its caller leaves, because it should finish once writes at
// the source have been stopped.
const promotionTimeout = 30 * time.Second

// Promote makes this cluster independent.
func (f *Follower) Promote(ctx context.Context, q *followpb.PromoteRequest) (*followpb.PromoteResponse, error) {
	view := f.member.View()
	switch follow := view.Follow(); {
	case follow.Source == "":
		return nil, fault.NotFollowing
	case follow.Promoted:
		return &followpb.PromoteResponse{Revision: int64(view.Revision)}, nil
	}
	if !q.Force {
		return call(ctx, f.member, CallPromote, q, new(followpb.PromoteResponse), f.HandlePromote)
	}
	return f.promoteByForce(ctx)
}

// HandlePromote answers CallPromote.
func (f *Follower) HandlePromote(ctx context.Context, _ []byte) ([]byte, error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), promotionTimeout)
	defer cancel()
	r, err := f.promote(ctx)
	if err != nil {
		return nil, err
	}
	return marshal(r), nil
}

// promote stops the writes at the source, waits for the last change, and then permits writes here. It catches up once
// before it stops the writes, so that most failures and delays occur while the source is still writable.
func (f *Follower) promote(ctx context.Context) (*followpb.PromoteResponse, error) {
	f.promoting.Lock()
	defer f.promoting.Unlock()
	f.mu.Lock()
	term, failure := f.mu.term, f.mu.failure
	f.mu.Unlock()
	switch view := f.member.View(); {
	case view.Follow().Promoted:
		return &followpb.PromoteResponse{Revision: int64(view.Revision)}, nil
	case view.Follow().Copying:
		return nil, errors.New("the initial copy is not complete")
	case failure != "":
		return nil, fmt.Errorf("this cluster is not currently following: %s: if the source is gone, use --force", failure)
	case term == 0:
		return nil, fault.NotLeader
	}
	src, err := f.connectOne(ctx)
	if err != nil {
		return nil, err
	}
	defer src.close()
	if err := f.catchUp(ctx, term, src); err != nil {
		return nil, err
	}
	if err := f.syncUsers(ctx, term, src, true); err != nil {
		return nil, err
	}

	began := time.Now()
	last, err := f.takeOver(ctx, term, src)
	if err != nil {
		return nil, fmt.Errorf("%w: the other cluster may accept no writes now. Try again. To let it continue instead, run \"kvorum --endpoints %s alarm disarm\", but only while \"kvorum status\" says that this cluster follows it", err, src.client.Endpoints()[0])
	}
	paused := time.Since(began)
	f.o.Log.Info("this cluster has taken over", "source", URLs(f.o.Source), "revision", last, "paused", paused)
	return &followpb.PromoteResponse{Revision: int64(last), Paused: max(1, paused.Milliseconds())}, nil
}

// takeOver does what has to happen while no cluster accepts writes.
func (f *Follower) takeOver(ctx context.Context, term state.Term, src *source) (state.Revision, error) {
	if err := src.stopWrites(ctx); err != nil {
		return 0, err
	}
	if err := f.catchUp(ctx, term, src); err != nil {
		return 0, err
	}
	last := f.member.View().Revision
	err := f.propose(ctx, term, &commandpb.FollowRequest{After: int64(last), Promoted: true})
	if errors.Is(err, errPromoted) {
		err = nil
	}
	return last, err
}

// catchUp returns when this cluster has everything that the source had before the call.
func (f *Follower) catchUp(ctx context.Context, term state.Term, src *source) error {
	last, err := f.check(ctx, src)
	if err != nil {
		return err
	}
	for f.member.View().Revision < last {
		if pause.For(ctx, time.Millisecond); ctx.Err() != nil {
			return fmt.Errorf("wait for revision %d: %w", last, ctx.Err())
		}
	}
	return f.sync(ctx, term, src)
}

// connectOne connects to one member of the source. A member that has answered a linearizable
// read knows all leases of that moment; another one may not.
func (f *Follower) connectOne(ctx context.Context) (*source, error) {
	var errs []error
	for _, endpoint := range f.o.Source.Endpoints {
		one := f.o.Source
		one.Endpoints = []string{endpoint}
		src, err := f.connect(ctx, one)
		if err == nil {
			if _, err = f.check(ctx, src); err == nil {
				return src, nil
			}
			src.close()
		}
		errs = append(errs, fmt.Errorf("%s: %w", endpoint, err))
	}
	return nil, errors.Join(errs...)
}

// call calls a method of the leader.
func call[R proto.Message](ctx context.Context, m Member, method string, q proto.Message, response R, local func(context.Context, []byte) ([]byte, error)) (R, error) {
	b, err := m.CallLeader(ctx, method, marshal(q), local)
	if err == nil {
		err = proto.Unmarshal(b, response)
	}
	return response, err
}

func marshal(m proto.Message) []byte {
	b, err := proto.Marshal(m)
	if err != nil {
		panic(fmt.Sprintf("follow: encode: %v", err)) // only text that is not UTF-8 can fail
	}
	return b
}
