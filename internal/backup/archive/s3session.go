package archive

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"os"
	"regexp"
	"strings"
	"sync"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	awsmiddleware "github.com/aws/aws-sdk-go-v2/aws/middleware"
	"github.com/aws/aws-sdk-go-v2/aws/ratelimit"
	"github.com/aws/aws-sdk-go-v2/aws/retry"
	awsconfig "github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/smithy-go/middleware"
	smithyhttp "github.com/aws/smithy-go/transport/http"

	"github.com/kvorum/kvorum/internal/system/configerr"
	"github.com/kvorum/kvorum/internal/system/resolve"
)

const (
	backoffMax  = 400 * time.Millisecond // maximum delay between the SDK's attempts; the caller retries later
	documentMax = 16 << 20               // bytes in an XML response; a page of 1,000 names has far fewer
)

// s3Session provides the SDK's client for a backup destination, and replaces it when a file of the AWS settings
// changes, so that rotated keys and CAs take effect without a restart.
//
// The endpoint of the first client is final: a backup must not be split between two servers.
type s3Session struct {
	// Immutable after newS3Session.
	location     *url.URL
	stallTimeout time.Duration // how long a request may make no progress

	mu struct {
		sync.Mutex
		client   *s3.Client // nil until the settings could be loaded
		endpoint string     // the endpoint of client
		files    watchedFiles
		err      error // why the current content of the files is not in use
	}
}

// newS3Session returns an error only for an invalid endpoint. If the settings cannot be loaded, each request fails
// instead, so that a server still starts.
func newS3Session(location *url.URL) (*s3Session, error) {
	s := &s3Session{location: location, stallTimeout: defaultStallTimeout}
	settings, err := loadAWSSettings(nil)
	if _, err := s.endpoint(settings); err != nil {
		return nil, err
	}
	s.adopt(settings, err)
	return s, nil
}

// endpoint returns the endpoint that the location or the settings name.
func (s *s3Session) endpoint(settings awsSettings) (*url.URL, error) {
	text := cmp.Or(s.location.Query().Get("endpoint"), settings.endpoint())
	u, err := url.Parse(text)
	isHTTP := err == nil && (u.Scheme == "http" || u.Scheme == "https")
	if !isHTTP || u.Host == "" || strings.Trim(u.Path, "/") != "" {
		err = fmt.Errorf("the endpoint for %s must be a URL such as https://s3.example.com, not %q",
			Redacted(s.location.String()), withoutPassword(text))
		if s.location.Query().Get("endpoint") != "" {
			err = configerr.Anywhere(err)
		}
		return nil, err
	}
	return u, nil
}

// adopt takes the results of loadAWSSettings. It keeps the previous client if they are not usable. The caller must
// hold s.mu, unless s is not shared yet.
func (s *s3Session) adopt(settings awsSettings, loadErr error) {
	endpoint, err := s.endpoint(settings)
	s.mu.files, s.mu.err = settings.files, cmp.Or(loadErr, err)
	if s.mu.err != nil {
		return
	}
	if s.mu.client != nil && endpoint.Redacted() != s.mu.endpoint {
		s.mu.err = fmt.Errorf("the endpoint has changed to %s, which requires a restart", endpoint.Redacted())
		return
	}
	region := cmp.Or(s.location.Query().Get("region"), settings.Region)
	resolver := newS3Endpoint(endpoint, region)
	resolver.virtual = s.location.Query().Has("addressing")
	s.mu.client, s.mu.endpoint = s.newClient(settings, resolver), endpoint.Redacted()
}

// client returns the client for the current settings. If they are unusable, it returns the error together with the
// previous client, which may be nil.
func (s *s3Session) client() (*s3.Client, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.files.changed() {
		s.adopt(loadAWSSettings(s.mu.files))
	}
	return s.mu.client, s.mu.err
}

func (s *s3Session) newClient(settings awsSettings, endpoint *s3Endpoint) *s3.Client {
	client := s3.New(s3.Options{
		AppID:              "kvorum",
		Credentials:        aws.CredentialsProviderFunc(settings.credentials),
		Region:             defaultRegion, // the SDK requires a value, but s3Endpoint chooses the actual region
		EndpointResolverV2: endpoint,
		HTTPClient:         s.newHTTPClient(settings, endpoint),
		Retryer: retry.NewStandard(func(o *retry.StandardOptions) {
			o.Retryables, o.MaxBackoff, o.RateLimiter = retryables, backoffMax, ratelimit.None
		}),

		RequestChecksumCalculation:   aws.RequestChecksumCalculationWhenRequired,
		ResponseChecksumValidation:   aws.ResponseChecksumValidationWhenRequired,
		ContinueHeaderThresholdBytes: -1, // never send Expect: 100-continue
		APIOptions:                   []func(*middleware.Stack) error{usePortableRequests},
	})
	endpoint.location = func(ctx context.Context) (*s3.GetBucketLocationOutput, error) {
		return client.GetBucketLocation(ctx, &s3.GetBucketLocationInput{Bucket: &s.location.Host})
	}
	return client
}

// usePortableRequests removes what the SDK adds for AWS, and S3-compatible servers may reject.
func usePortableRequests(stack *middleware.Stack) error {
	// Replace the SDK's checksums with Content-MD5 (added below), which all servers accept and which satisfies Object
	// Lock. Remove fails harmlessly for operations that lack the middleware.
	_, _ = stack.Initialize.Remove("AWSChecksum:SetupInputContext")
	// Proxies and Google Cloud Storage rewrite Accept-Encoding, which breaks the signature.
	_, _ = stack.Finalize.Remove("DisableAcceptEncodingGzip")

	withoutOperationName := middleware.BuildMiddlewareFunc("WithoutOperationName", func(
		ctx context.Context, in middleware.BuildInput, next middleware.BuildHandler,
	) (middleware.BuildOutput, middleware.Metadata, error) {
		u := in.Request.(*smithyhttp.Request).URL
		query := u.Query()
		query.Del("x-id")
		u.RawQuery = query.Encode()
		return next.HandleBuild(ctx, in)
	})
	return cmp.Or(stack.Build.Add(withoutOperationName, middleware.After), smithyhttp.AddContentChecksumMiddleware(stack))
}

func (s *s3Session) newHTTPClient(settings awsSettings, endpoint *s3Endpoint) s3.HTTPClient {
	jar, _ := cookiejar.New(nil) // for load balancers with sticky sessions; never fails
	transport := resolve.NewTransport(nil, &tls.Config{RootCAs: settings.rootCAs()})
	transport.Proxy = http.ProxyFromEnvironment
	transport.TLSHandshakeTimeout = 10 * time.Second
	transport.IdleConnTimeout = time.Minute
	transport.DisableCompression = true
	client := &http.Client{
		Jar:           jar,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
		// timeoutTransport is the only timeout for responses.
		Transport: timeoutTransport{transport, &s.stallTimeout},
	}
	return smithyhttp.ClientDoFunc(func(request *http.Request) (*http.Response, error) {
		response, err := client.Do(request)
		if err != nil {
			return nil, err
		}
		failed := response.StatusCode >= http.StatusMultipleChoices
		if failed || awsmiddleware.GetOperationName(request.Context()) != "GetObject" {
			response.Body = http.MaxBytesReader(nil, response.Body, documentMax)
		}
		if failed {
			if err := endpoint.followRegion(request, response); err != nil {
				return nil, err
			}
		}
		if err := dropModificationTimes(request, response); err != nil {
			return nil, err
		}
		return response, nil
	})
}

var lastModified = regexp.MustCompile(`<LastModified\s*/>|<LastModified>[^<]*</LastModified>`)

// dropModificationTimes removes dates that nothing here uses. The SDK rejects the formats of some servers.
func dropModificationTimes(request *http.Request, response *http.Response) error {
	response.Header.Del("Last-Modified")
	if awsmiddleware.GetOperationName(request.Context()) != "ListObjectsV2" {
		return nil
	}
	body, err := io.ReadAll(response.Body)
	response.Body.Close()
	response.Body = io.NopCloser(bytes.NewReader(lastModified.ReplaceAll(body, nil)))
	return err
}

// s3Method is a method of the SDK's client, such as (*s3.Client).GetObject.
type s3Method[In, Out any] func(*s3.Client, context.Context, *In, ...func(*s3.Options)) (*Out, error)

// send calls a method as part of an operation.
func send[In, Out any](o operation, s *s3Session, method s3Method[In, Out], in *In) (*Out, error) {
	client, settingsErr := s.client()
	if client == nil {
		return nil, settingsErr
	}
	out, err := method(client, o, in)
	switch {
	case err == nil:
		return out, nil
	case settingsErr != nil:
		return nil, fmt.Errorf("%w; the changed AWS configuration is not in use: %v", fromSDK(err), settingsErr)
	}
	return nil, s.suggestAddressing(fromSDK(err))
}

// suggestAddressing adds a possible cause to a 403. The SDK does not read the addressing_style of an AWS profile.
func (s *s3Session) suggestAddressing(err error) error {
	e, ok := errors.AsType[*s3Error](err)
	if !ok || e.status != http.StatusForbidden || s.location.Query().Has("addressing") {
		return err
	}
	profiles := regularContent(cmp.Or(os.Getenv("AWS_CONFIG_FILE"), awsconfig.DefaultSharedConfigFilename()))
	if !regexp.MustCompile(`addressing_style\s*=\s*virtual`).MatchString(profiles) {
		return err
	}
	return fmt.Errorf("%w; addressing_style in the AWS configuration has no effect: if the provider requires the "+
		"bucket in the host name, add addressing=virtual to the parameters of the destination", err)
}

// call is send for an operation that ends with the response.
func call[In, Out any](ctx context.Context, s *s3Session, method s3Method[In, Out], in *In) (*Out, error) {
	o := beginOperation(ctx)
	out, err := send(o, s, method, in)
	return out, o.finish(err)
}
