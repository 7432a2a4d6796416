package archive

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"slices"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/aws/retry"
	"github.com/aws/smithy-go"
	smithyhttp "github.com/aws/smithy-go/transport/http"
)

// s3Error is an error response.
type s3Error struct {
	status    int
	code      string // such as NoSuchKey; "" if the body is not an S3 error
	message   string
	retryable bool
}

func (e *s3Error) Error() string {
	text := cmp.Or(e.message, http.StatusText(e.status))
	return fmt.Sprintf("%s (%s)", text, strings.TrimSpace(fmt.Sprint(e.status, " ", e.code)))
}

// Is matches the errors that a directory returns in the same situation.
func (e *s3Error) Is(target error) bool {
	notFound := target == fs.ErrNotExist && e.status == http.StatusNotFound
	forbidden := target == fs.ErrPermission && e.status == http.StatusForbidden
	return notFound || forbidden
}

// isRejected reports whether the server has rejected a request, so that a retry would fail too.
func isRejected(err error) bool {
	e, ok := errors.AsType[*s3Error](err)
	return ok && !e.retryable
}

var errNotS3 = errors.New("the endpoint did not send a valid S3 response")

// fromSDK returns the cause of an error of the SDK, without the steps and request IDs that surround it.
func fromSDK(err error) error {
	if e, ok := errors.AsType[credentialsError](err); ok {
		return e
	}
	if e, ok := errors.AsType[*smithyhttp.RequestSendError](err); ok {
		return e.Err
	}
	if e, ok := errors.AsType[*smithy.CanceledError](err); ok {
		return e.Err
	}
	response, ok := errors.AsType[*smithyhttp.ResponseError](err)
	if !ok {
		return err
	}
	if response.HTTPStatusCode() < http.StatusMultipleChoices {
		return fmt.Errorf("%w: %w", errNotS3, response.Err)
	}
	e := &s3Error{status: response.HTTPStatusCode(), retryable: retryables.IsErrorRetryable(err).Bool()}
	if api, ok := errors.AsType[smithy.APIError](err); ok {
		e.code, e.message = api.ErrorCode(), api.ErrorMessage()
	}
	return e
}

// retryables are the SDK's rules, followed by one for the responses of proxies and other servers than AWS.
var retryables = retry.IsErrorRetryables(append(slices.Clone(retry.DefaultRetryables), retry.IsErrorRetryableFunc(retryableStatus)))

func retryableStatus(err error) aws.Ternary {
	response, ok := errors.AsType[*smithyhttp.ResponseError](err)
	if !ok {
		return aws.UnknownTernary
	}
	const clientClosed = 499 // nginx's status for a request that the client has closed
	switch status := response.HTTPStatusCode(); status {
	case http.StatusRequestTimeout, http.StatusTooManyRequests, clientClosed:
		return aws.TrueTernary
	case http.StatusNotImplemented, http.StatusInsufficientStorage:
		return aws.FalseTernary
	default: // an error with a 2xx status means that the body was cut off or malformed
		return aws.BoolTernary(status < http.StatusMultipleChoices || status >= http.StatusInternalServerError)
	}
}
