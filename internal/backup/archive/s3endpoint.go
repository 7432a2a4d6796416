package archive

import (
	"bytes"
	"cmp"
	"context"
	"encoding/xml"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"sync/atomic"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	smithyauth "github.com/aws/smithy-go/auth"
	smithyendpoints "github.com/aws/smithy-go/endpoints"
	smithyhttp "github.com/aws/smithy-go/transport/http"
)

const (
	defaultEndpoint = "https://s3.amazonaws.com"
	defaultRegion   = "us-east-1"
)

const regionPattern = `[a-z]+(?:-[a-z]+)+-\d+`

var (
	awsRegion = regexp.MustCompile(`^` + regionPattern + `$`)

	// awsRegional matches the AWS endpoints whose name contains a region: public, FIPS, PrivateLink or Outposts.
	awsRegional = regexp.MustCompile(
		`(?:^|\.)s3[.-](?:(?:fips|dualstack|outposts)\.)*(` + regionPattern + `)\.(?:vpce\.)?amazonaws\.com(?:\.cn)?$`)

	// awsPublic matches the AWS endpoints that stand for the public endpoint of the bucket's region.
	awsPublic = regexp.MustCompile(`^s3(?:[.-](?:dualstack\.)?[a-z][a-z-]*-\d+)?\.amazonaws\.com(?:\.cn)?$`)
)

// s3Endpoint tells the SDK where to send a request, and for which region to sign it. The SDK itself requires the
// right region and addressing style as settings, but a backup destination rarely needs either.
type s3Endpoint struct {
	url     *url.URL
	virtual bool                   // the destination asks for the bucket in the host name
	region  atomic.Pointer[string] // configured or guessed at first; corrected by followRegion

	guessed  atomic.Bool // neither the settings nor GetBucketLocation have named the region
	location func(context.Context) (*s3.GetBucketLocationOutput, error)
}

// newS3Endpoint returns an endpoint whose region is the given one, unless that is "".
func newS3Endpoint(u *url.URL, region string) *s3Endpoint {
	if match := awsRegional.FindStringSubmatch(u.Hostname()); match != nil {
		region = cmp.Or(region, match[1])
	}
	e := &s3Endpoint{url: u}
	e.region.Store(aws.String(cmp.Or(region, defaultRegion)))
	e.guessed.Store(region == "")
	return e
}

// ResolveEndpoint implements s3.EndpointResolverV2. The SDK calls it for each attempt.
func (e *s3Endpoint) ResolveEndpoint(ctx context.Context, p s3.EndpointParameters) (smithyendpoints.Endpoint, error) {
	region, service := *e.region.Load(), "s3"
	if e.isOutpost() {
		service = "s3-outposts"
	}
	signature := &smithyauth.Option{SchemeID: smithyauth.SchemeIDSigV4}
	smithyhttp.SetSigV4SigningName(&signature.SignerProperties, service)
	smithyhttp.SetSigV4SigningRegion(&signature.SignerProperties, region)
	smithyhttp.SetDisableDoubleEncoding(&signature.SignerProperties, true)

	u, err := e.bucketURL(ctx, aws.ToString(p.Bucket), region)
	resolved := smithyendpoints.Endpoint{URI: u}
	smithyauth.SetAuthOptions(&resolved.Properties, []*smithyauth.Option{signature})
	return resolved, err
}

func (e *s3Endpoint) isOutpost() bool { return strings.Contains(e.url.Hostname(), ".s3-outposts.") }

// bucketURL returns the URL of a bucket. AWS, Google and Alibaba expect the bucket in the host name, unless it contains
// a dot, which their certificates do not cover. Most other servers expect it in the path.
func (e *s3Endpoint) bucketURL(ctx context.Context, bucket, region string) (url.URL, error) {
	host := e.url.Hostname()
	if awsPublic.MatchString(host) {
		if !awsRegion.MatchString(region) {
			region = defaultRegion // followRegion learns the correct region from the error response
		}
		dualStack := !strings.Contains(region, "-iso") // isolated regions have no such endpoints
		public, err := s3.NewDefaultEndpointResolverV2().ResolveEndpoint(ctx,
			s3.EndpointParameters{Bucket: &bucket, Region: &region, UseDualStack: &dualStack})
		public.URI.Scheme = e.url.Scheme
		return public.URI, err
	}

	u := url.URL{Scheme: e.url.Scheme, Host: e.url.Host} // the SDK removes a default port
	regionalAWS := awsRegional.MatchString(host) && !e.isOutpost()
	virtual := regionalAWS || host == "storage.googleapis.com" || strings.HasSuffix(host, ".aliyuncs.com")
	isCovered := u.Scheme == "http" || !strings.Contains(bucket, ".")
	if e.virtual || (virtual && isCovered) {
		u.Host = bucket + "." + u.Host
	} else {
		u.Path = "/" + bucket
	}
	return u, nil
}

// followRegion reads an error response, and leaves a copy of its body for the SDK. If the response names a region for
// which the request was not signed, followRegion adopts it and returns an error, which makes the SDK retry.
func (e *s3Endpoint) followRegion(request *http.Request, response *http.Response) error {
	body, err := io.ReadAll(response.Body)
	response.Body.Close()
	if err != nil {
		return err
	}
	response.Body = io.NopCloser(bytes.NewReader(body))

	var named struct{ Region string }
	_ = xml.Unmarshal(body, &named) // the SDK reports a malformed body
	region := cmp.Or(named.Region, response.Header.Get("X-Amz-Bucket-Region"))
	if region == "" && response.Header.Get("Server") == "AmazonSnowball" {
		region = "snowball"
	}
	mayBeMissigned := response.StatusCode == http.StatusBadRequest || response.StatusCode == http.StatusForbidden
	signed := request.Header.Get("Authorization") != ""
	if region == "" && signed && mayBeMissigned && !request.URL.Query().Has("location") {
		e.locate(request.Context())
		region = *e.region.Load()
	}
	if region == "" || strings.Contains(request.Header.Get("Authorization"), "/"+region+"/s3") {
		return nil
	}
	e.region.Store(&region)
	return fmt.Errorf("the bucket is in the region %q", region)
}

// locate replaces a guessed region with the result of GetBucketLocation. Some servers name their region only there.
func (e *s3Endpoint) locate(ctx context.Context) {
	if !e.guessed.Load() {
		return
	}
	out, err := e.location(ctx)
	if err != nil {
		return // the caller reports the error of its own request
	}
	switch region := strings.TrimSpace(string(out.LocationConstraint)); region {
	case "":
	case "EU": // the name of eu-west-1 in old buckets
		e.region.Store(aws.String("eu-west-1"))
	default:
		e.region.Store(&region)
	}
	e.guessed.Store(false)
}
