package archive

import (
	"bytes"
	"cmp"
	"context"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"
)

// bucket is a store in an S3-compatible bucket.
type bucket struct {
	*s3Client
	prefix string // of the names in the bucket: "" or it ends with a slash
}

// Redacted returns a location without the password that its endpoint may contain although it has no effect.
func Redacted(location string) string {
	u, err := url.Parse(location)
	if err != nil || !u.Query().Has("endpoint") {
		return location
	}
	query := u.Query()
	if e, err := url.Parse(query.Get("endpoint")); err != nil || e.User == nil {
		return location
	} else {
		query.Set("endpoint", e.Redacted())
	}
	u.RawQuery = query.Encode()
	return u.String()
}

// openBucket opens s3://BUCKET/PREFIX?endpoint=URL&region=REGION. What the location does not
// say comes from the environment variables and files that AWS's tools use too.
func openBucket(location string) (*bucket, error) {
	u, err := url.Parse(location)
	if err != nil {
		return nil, err
	}
	for key := range u.Query() {
		if key != "endpoint" && key != "region" {
			return nil, fmt.Errorf("%s: unknown parameter %q: expected endpoint or region", location, key)
		}
	}
	if u.Host == "" || u.User != nil {
		return nil, fmt.Errorf("%s: must be s3://BUCKET/PREFIX, without a user name", u.Redacted())
	}
	found := loadAWSSettings()
	endpoint := cmp.Or(u.Query().Get("endpoint"), found.endpoint())
	e, err := url.Parse(endpoint)
	if err != nil || e.Host == "" || e.Scheme != "http" && e.Scheme != "https" || strings.Trim(e.Path, "/") != "" {
		return nil, fmt.Errorf("the endpoint for %s must be a URL such as https://s3.example.com, not %q", location, endpoint)
	}
	region := cmp.Or(u.Query().Get("region"), found.Region, regionOf(e))
	b := &bucket{newS3Client(u.Host, e, region, found), strings.Trim(u.Path, "/")}
	if b.prefix != "" {
		b.prefix += "/"
	}
	return b, nil
}

// below returns the files of a directory in the same bucket.
func (b *bucket) below(dir string) *bucket { return &bucket{b.s3Client, b.prefix + dir + "/"} }

func (b *bucket) list(ctx context.Context, from string) (map[string]int64, error) {
	query := url.Values{"list-type": {"2"}, "prefix": {b.prefix}, "delimiter": {"/"}, "encoding-type": {"url"}}
	if from != "" {
		query.Set("start-after", b.prefix+from)
	}
	files := map[string]int64{}
	for {
		var page struct {
			XMLName  xml.Name `xml:"ListBucketResult"`
			Contents []struct {
				Key  string
				Size int64
			}
			EncodingType          string
			IsTruncated           bool
			NextContinuationToken string
		}
		if _, err := b.call(ctx, s3Request{method: http.MethodGet, query: query, result: &page}); err != nil {
			return nil, err
		}
		for _, object := range page.Contents {
			if key, err := url.QueryUnescape(object.Key); err == nil && page.EncodingType == "url" {
				object.Key = key
			}
			if name := strings.TrimPrefix(object.Key, b.prefix); name != "" && !strings.Contains(name, "/") {
				files[name] = object.Size
			}
		}
		if !page.IsTruncated {
			return files, nil
		}
		if next := page.NextContinuationToken; next == "" || next == query.Get("continuation-token") {
			return nil, errors.New("the server sent an incomplete list: it must support ListObjectsV2")
		}
		query.Set("continuation-token", page.NextContinuationToken)
	}
}

const (
	singleBytes = 4 << 20  // of files that need one request
	partBytes   = 16 << 20 // of the others' parts, of which there can be 10,000
)

// put needs memory for one part.
func (b *bucket) put(ctx context.Context, name string, from io.Reader) error {
	var begin bytes.Buffer
	switch _, err := io.CopyN(&begin, from, singleBytes); err {
	case nil:
		return b.putParts(ctx, b.prefix+name, io.MultiReader(&begin, from))
	case io.EOF:
		_, err = b.call(ctx, s3Request{method: http.MethodPut, key: b.prefix + name, body: begin.Bytes()})
		return err
	default:
		return err
	}
}

// upload identifies a multipart upload.
type upload struct {
	Key       string
	ID        string `xml:"UploadId"`
	Initiated time.Time
}

// putParts stores an object with a multipart upload.
func (b *bucket) putParts(ctx context.Context, key string, from io.Reader) (err error) {
	var u upload
	create := s3Request{method: http.MethodPost, key: key, query: url.Values{"uploads": {""}}, result: &u}
	if _, err := b.call(ctx, create); err != nil {
		return err
	}
	defer func() {
		if err != nil {
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), discardTimeout)
			defer cancel()
			b.abort(ctx, key, u.ID)
		}
	}()

	type part struct {
		PartNumber int
		ETag       string
	}
	var complete struct {
		XMLName xml.Name `xml:"http://s3.amazonaws.com/doc/2006-03-01/ CompleteMultipartUpload"`
		Part    []part
	}
	buffer := bytes.NewBuffer(make([]byte, 0, partBytes+bytes.MinRead))
	for number := 1; ; number++ {
		buffer.Reset()
		if _, err := buffer.ReadFrom(io.LimitReader(from, partBytes)); err != nil {
			return err
		}
		if buffer.Len() == 0 {
			break
		}
		query := url.Values{"uploadId": {u.ID}, "partNumber": {strconv.Itoa(number)}}
		header, err := b.call(ctx, s3Request{method: http.MethodPut, key: key, query: query, body: buffer.Bytes()})
		if err != nil {
			return err
		}
		complete.Part = append(complete.Part, part{number, header.Get("ETag")})
	}
	body, err := xml.Marshal(complete)
	if err != nil {
		return err
	}
	_, err = b.call(ctx, s3Request{method: http.MethodPost, key: key, query: url.Values{"uploadId": {u.ID}}, body: body})
	return err
}

// abort deletes the parts of an upload. If that fails, removeUnfinished retries it later.
func (b *bucket) abort(ctx context.Context, key, id string) {
	_, _ = b.call(ctx, s3Request{method: http.MethodDelete, key: key, query: url.Values{"uploadId": {id}}})
}

func (b *bucket) remove(ctx context.Context, name string) error {
	_, err := b.call(ctx, s3Request{method: http.MethodDelete, key: b.prefix + name})
	if e, ok := errors.AsType[*s3Error](err); ok && e.Code == "NoSuchKey" {
		return nil
	}
	return err
}

// unfinished returns the first 1,000 multipart uploads that were neither completed nor aborted.
func (b *bucket) unfinished(ctx context.Context) ([]upload, error) {
	var page struct{ Upload []upload }
	query := url.Values{"uploads": {""}, "prefix": {b.prefix}, "delimiter": {"/"}}
	_, err := b.call(ctx, s3Request{method: http.MethodGet, query: query, result: &page})
	return page.Upload, err
}

// removeUnfinished aborts uploads of several parts. They are in no list, but take up space.
func (b *bucket) removeUnfinished(ctx context.Context, before time.Time) {
	uploads, _ := b.unfinished(ctx)
	for _, u := range uploads {
		if u.Initiated.Before(before) {
			b.abort(ctx, u.Key, u.ID)
		}
	}
}
