package archive

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
)

// An interrupted download resumes at its offset, until it has failed downloadAttempts times without progress.
const (
	downloadAttempts = 5
	downloadPause    = 200 * time.Millisecond // delay after the first failure; doubles with each further one
)

// download reads a file of a bucket.
type download struct {
	bucket *bucket
	name   string
	operation

	body     io.ReadCloser // nil: the next Read requests the rest
	offset   int64
	size     int64   // file size in bytes; -1 if the server sent no Content-Length
	version  *string // ETag of the first response, to detect that the file was replaced during the download
	failures int     // number of failures since the last progress
}

func (b *bucket) get(ctx context.Context, name string) (io.ReadCloser, error) {
	d := &download{bucket: b, name: name, operation: beginOperation(ctx)}
	if err := d.request(); err != nil {
		return nil, d.finish(err)
	}
	return d, nil
}

// request sends a GetObject request for the bytes from d.offset on, and sets d.body.
func (d *download) request() error {
	in := &s3.GetObjectInput{Bucket: &d.bucket.name, Key: d.bucket.key(d.name)}
	if d.offset > 0 {
		in.Range, in.IfMatch = aws.String(fmt.Sprintf("bytes=%d-", d.offset)), d.version
	}
	object, err := send(d.operation, d.bucket.session, (*s3.Client).GetObject, in)
	if err != nil {
		return err
	}
	if d.offset == 0 {
		d.size, d.version = -1, object.ETag
		if object.ContentLength != nil {
			d.size = *object.ContentLength
		}
	} else if err := d.seek(object); err != nil {
		object.Body.Close()
		return err
	}
	d.body = object.Body
	return nil
}

// seek makes sure that a response continues at the offset. A server may ignore Range and If-Match.
func (d *download) seek(object *s3.GetObjectOutput) error {
	sent := aws.ToString(object.ContentRange)
	switch {
	case d.version != nil && object.ETag != nil && *object.ETag != *d.version:
		return errors.New("the file was replaced during the download")
	case strings.HasPrefix(sent, fmt.Sprintf("bytes %d-", d.offset)):
		return nil
	case sent != "":
		return fmt.Errorf("the server sent the range %q instead of the bytes from %d on", sent, d.offset)
	case aws.ToInt64(object.ContentLength) == d.size-d.offset:
		return nil
	}
	_, err := io.CopyN(io.Discard, object.Body, d.offset)
	return err
}

func (d *download) Read(b []byte) (int, error) {
	for {
		if d.offset == d.size {
			return 0, io.EOF
		}
		err := error(nil)
		if d.body == nil {
			err = d.request()
		}
		if err == nil {
			var n int
			n, err = d.body.Read(b)
			d.offset += int64(n)
			if n > 0 {
				d.failures = 0
				return n, nil
			}
			if err == nil {
				continue
			}
			if err == io.EOF && d.size < 0 {
				return 0, err
			}
			d.body.Close()
			d.body = nil
		}
		if d.Err() != nil || isRejected(err) {
			return 0, d.failed(err)
		}
		if d.failures++; d.failures == downloadAttempts {
			return 0, d.failed(err)
		}
		select {
		case <-time.After(downloadPause << (d.failures - 1)):
		case <-d.Done():
		}
	}
}

func (d *download) failed(err error) error {
	if err == io.EOF {
		err = io.ErrUnexpectedEOF
	}
	return d.finish(err)
}

func (d *download) Close() error {
	d.end(nil)
	if d.body == nil {
		return nil
	}
	return d.body.Close()
}
