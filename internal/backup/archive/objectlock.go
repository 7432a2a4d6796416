package archive

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"golang.org/x/sync/errgroup"
)

// S3 Object Lock protects an object for a fixed time after its upload, but later backups reuse a piece for as long as
// its rows are unchanged. So each backup extends the retention of its pieces to match its list file.

// locksAtOnce limits the concurrent requests that extend a retention.
const locksAtOnce = 16

// retention is the Object Lock setting of an object. It is zero if there is none, or no right to read it.
type retention struct {
	mode  types.ObjectLockMode
	until time.Time
}

// lockPieces retains the pieces of a complete backup for as long as its list, if the bucket uses Object Lock.
func (a *Archive) lockPieces(ctx context.Context, b Backup, names []string) error {
	lists, ok := a.store.(*bucket)
	if !ok {
		return nil
	}
	want, err := lists.retention(ctx, b.name())
	if err != nil || want.mode == "" {
		return err
	}
	pieces := lists.below(piecesDir)
	running, ctx := errgroup.WithContext(ctx)
	running.SetLimit(locksAtOnce)
	for _, name := range slices.Compact(slices.Sorted(slices.Values(names))) {
		running.Go(func() error { return pieces.retain(ctx, name, want) })
	}
	if err := running.Wait(); err != nil {
		return fmt.Errorf("extend the retention of its pieces, which needs s3:PutObjectRetention: %w", err)
	}
	return nil
}

func (b *bucket) retention(ctx context.Context, name string) (retention, error) {
	head, err := call(ctx, b.session, (*s3.Client).HeadObject, &s3.HeadObjectInput{Bucket: &b.name, Key: b.key(name)})
	if err != nil {
		return retention{}, err
	}
	return retention{mode: head.ObjectLockMode, until: aws.ToTime(head.ObjectLockRetainUntilDate)}, nil
}

// retain extends the retention of a file.
func (b *bucket) retain(ctx context.Context, name string, want retention) error {
	_, err := call(ctx, b.session, (*s3.Client).PutObjectRetention, &s3.PutObjectRetentionInput{
		Bucket: &b.name, Key: b.key(name),
		Retention: &types.ObjectLockRetention{Mode: types.ObjectLockRetentionMode(want.mode), RetainUntilDate: &want.until},
	})
	if isRejected(err) { // the server also rejects shortening a retention, which is not a failure here
		if has, headErr := b.retention(ctx, name); headErr == nil && !has.until.Before(want.until) {
			return nil
		}
	}
	return err
}
