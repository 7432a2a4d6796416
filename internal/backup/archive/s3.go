package archive

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/url"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"github.com/kvorum/kvorum/internal/system/configerr"
)

// bucket is a store in an S3-compatible bucket.
type bucket struct {
	session *s3Session
	name    string
	prefix  string // begins the key of every file; "" or it ends with a slash
}

// Redacted masks any password in a location and in its endpoint parameter, for use in messages.
func Redacted(location string) string {
	u, err := url.Parse(location)
	if err != nil {
		return location
	}
	query := u.Query()
	endpoint := query.Get("endpoint")
	if redacted := withoutPassword(endpoint); redacted != endpoint {
		query.Set("endpoint", redacted)
		u.RawQuery = query.Encode()
		location = u.String()
	}
	return withoutPassword(location)
}

// withoutPassword hides the password of a URL, and returns any other text unchanged.
func withoutPassword(text string) string {
	u, err := url.Parse(text)
	if err != nil || u.User == nil {
		return text
	}
	return u.Redacted()
}

// openBucket opens s3://BUCKET/PREFIX?endpoint=URL&region=REGION&addressing=virtual. What the location does not
// say comes from the environment variables and files that AWS's tools use too.
func openBucket(location string) (files, pieces store, err error) {
	u, err := url.Parse(location)
	if err != nil {
		return nil, nil, configerr.Anywhere(fmt.Errorf("the backup destination is not a valid URL: %w", errors.Unwrap(err))) // err may quote a password
	}
	for key := range u.Query() {
		if key != "endpoint" && key != "region" && key != "addressing" {
			return nil, nil, configerr.Anywhere(fmt.Errorf("%s: unknown parameter %q: expected endpoint, region or addressing", Redacted(location), key))
		}
	}
	if query := u.Query(); query.Has("addressing") && query.Get("addressing") != "virtual" {
		return nil, nil, configerr.Anywhere(fmt.Errorf("%s: addressing must be \"virtual\", which puts the bucket in the host name, or be omitted", Redacted(location)))
	}
	if u.Host == "" || u.User != nil {
		return nil, nil, configerr.Anywhere(fmt.Errorf("%s: must be s3://BUCKET/PREFIX, without a user name", Redacted(location)))
	}
	session, err := newS3Session(u)
	if err != nil {
		return nil, nil, err
	}
	b := &bucket{session: session, name: u.Host, prefix: strings.Trim(u.Path, "/")}
	if b.prefix != "" {
		b.prefix += "/"
	}
	return b, b.below(piecesDir), nil
}

// below returns the store for the subdirectory dir of b.
func (b *bucket) below(dir string) *bucket {
	return &bucket{session: b.session, name: b.name, prefix: b.prefix + dir + "/"}
}

// key returns the key of a file's object.
func (b *bucket) key(name string) *string { return aws.String(b.prefix + name) }

// list does not use the SDK's paginator, which takes a truncated page without a continuation token for the last one.
func (b *bucket) list(ctx context.Context, from string) (map[string]int64, error) {
	in := &s3.ListObjectsV2Input{
		Bucket: &b.name, Prefix: &b.prefix, Delimiter: aws.String("/"), EncodingType: types.EncodingTypeUrl,
	}
	if from != "" {
		in.StartAfter = b.key(from)
	}
	files := map[string]int64{}
	for {
		page, err := call(ctx, b.session, (*s3.Client).ListObjectsV2, in)
		if err != nil {
			return nil, err
		}
		if page.Name == nil && page.IsTruncated == nil { // the SDK takes any web page for an empty list
			return nil, errNotS3
		}
		for _, object := range page.Contents {
			key := aws.ToString(object.Key)
			if decoded, err := url.QueryUnescape(key); err == nil && page.EncodingType == types.EncodingTypeUrl {
				key = decoded
			}
			if name := strings.TrimPrefix(key, b.prefix); name != "" && !strings.Contains(name, "/") {
				files[name] = aws.ToInt64(object.Size)
			}
		}
		if !aws.ToBool(page.IsTruncated) {
			return files, nil
		}
		if next := aws.ToString(page.NextContinuationToken); next == "" || next == aws.ToString(in.ContinuationToken) {
			return nil, errors.New("the server sent an incomplete list: it must support ListObjectsV2")
		}
		in.ContinuationToken = page.NextContinuationToken
	}
}

const (
	singleBytes = 4 << 20  // smaller files are uploaded in a single request
	partBytes   = 16 << 20 // part size of a multipart upload, which may have 10,000 parts
)

// put uploads a file. It buffers up to singleBytes plus one part in memory.
func (b *bucket) put(ctx context.Context, name string, from io.Reader) error {
	var begin bytes.Buffer
	switch _, err := io.CopyN(&begin, from, singleBytes); err {
	case nil:
		return b.putParts(ctx, b.key(name), io.MultiReader(&begin, from))
	case io.EOF:
		_, err = call(ctx, b.session, (*s3.Client).PutObject, &s3.PutObjectInput{
			Bucket: &b.name, Key: b.key(name), Body: bytes.NewReader(begin.Bytes()),
		})
		return err
	default:
		return err
	}
}

// putParts stores an object with a multipart upload.
func (b *bucket) putParts(ctx context.Context, key *string, from io.Reader) (err error) {
	upload, err := call(ctx, b.session, (*s3.Client).CreateMultipartUpload,
		&s3.CreateMultipartUploadInput{Bucket: &b.name, Key: key})
	if err != nil {
		return err
	}
	defer func() {
		if err != nil {
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), discardTimeout)
			defer cancel()
			b.abort(ctx, key, upload.UploadId)
		}
	}()

	var size int64
	var parts []types.CompletedPart
	buffer := bytes.NewBuffer(make([]byte, 0, partBytes+bytes.MinRead))
	for number := int32(1); ; number++ {
		buffer.Reset()
		if _, err := buffer.ReadFrom(io.LimitReader(from, partBytes)); err != nil {
			return err
		}
		if buffer.Len() == 0 {
			break
		}
		part, err := call(ctx, b.session, (*s3.Client).UploadPart, &s3.UploadPartInput{
			Bucket: &b.name, Key: key, UploadId: upload.UploadId, PartNumber: aws.Int32(number),
			Body: bytes.NewReader(buffer.Bytes()),
		})
		if err != nil {
			return err
		}
		size += int64(buffer.Len())
		parts = append(parts, types.CompletedPart{PartNumber: aws.Int32(number), ETag: part.ETag})
	}
	_, err = call(ctx, b.session, (*s3.Client).CompleteMultipartUpload, &s3.CompleteMultipartUploadInput{
		Bucket: &b.name, Key: key, UploadId: upload.UploadId,
		MultipartUpload: &types.CompletedMultipartUpload{Parts: parts},
	})
	if e, ok := errors.AsType[*s3Error](err); ok && e.code == "NoSuchUpload" {
		// The SDK may have retried a completion whose response was lost.
		head, headErr := call(ctx, b.session, (*s3.Client).HeadObject, &s3.HeadObjectInput{Bucket: &b.name, Key: key})
		if headErr == nil && aws.ToInt64(head.ContentLength) == size {
			return nil
		}
	}
	return err
}

// abort deletes the parts of an upload. If that fails, removeUnfinished retries it later.
func (b *bucket) abort(ctx context.Context, key, id *string) {
	_, _ = call(ctx, b.session, (*s3.Client).AbortMultipartUpload,
		&s3.AbortMultipartUploadInput{Bucket: &b.name, Key: key, UploadId: id})
}

func (b *bucket) remove(ctx context.Context, name string) error {
	_, err := call(ctx, b.session, (*s3.Client).DeleteObject, &s3.DeleteObjectInput{Bucket: &b.name, Key: b.key(name)})
	if e, ok := errors.AsType[*s3Error](err); ok && e.code == "NoSuchKey" {
		return nil
	}
	return err
}

// unfinished returns the first 1,000 multipart uploads that were neither completed nor aborted.
func (b *bucket) unfinished(ctx context.Context) ([]types.MultipartUpload, error) {
	page, err := call(ctx, b.session, (*s3.Client).ListMultipartUploads,
		&s3.ListMultipartUploadsInput{Bucket: &b.name, Prefix: &b.prefix, Delimiter: aws.String("/")})
	if err != nil {
		return nil, err
	}
	return page.Uploads, nil
}

// removeUnfinished aborts old multipart uploads, which take up space although object listings do not show them.
func (b *bucket) removeUnfinished(ctx context.Context, before time.Time) {
	uploads, _ := b.unfinished(ctx)
	for _, u := range uploads {
		if aws.ToTime(u.Initiated).Before(before) {
			b.abort(ctx, u.Key, u.UploadId)
		}
	}
}
