package archive

import (
	"cmp"
	"context"
	"crypto/x509"
	"fmt"
	"net/url"
	"os"
	"regexp"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	awshttp "github.com/aws/aws-sdk-go-v2/aws/transport/http"
	awsconfig "github.com/aws/aws-sdk-go-v2/config"
)

// credentialsTimeout is for credentials that come from another server, such as those of roles.
const credentialsTimeout = 20 * time.Second

// awsSettings are what AWS's tools use too: environment variables and the profiles in ~/.aws. If they cannot be read, the
// error is that of each request: a server starts although its backups fail.
type awsSettings struct {
	aws.Config
	err error
}

func loadAWSSettings() awsSettings {
	c, err := awsconfig.LoadDefaultConfig(context.Background())
	return awsSettings{c, err}
}

// endpoint returns the configured S3 endpoint, in the order of precedence of the AWS SDKs.
func (s awsSettings) endpoint() string {
	return cmp.Or(os.Getenv("AWS_ENDPOINT_URL_S3"), os.Getenv("AWS_ENDPOINT_URL"), s.serviceEndpoint(),
		aws.ToString(s.BaseEndpoint), "https://"+globalHost)
}

// serviceEndpoint returns the S3 endpoint in the profile's [services] section, or "".
func (s awsSettings) serviceEndpoint() string {
	ctx := context.Background()
	if ignore, _, _ := awsconfig.GetIgnoreConfiguredEndpoints(ctx, s.ConfigSources); ignore {
		return ""
	}
	for _, source := range s.ConfigSources {
		if profile, ok := source.(awsconfig.SharedConfig); ok {
			endpoint, _, _ := profile.GetServiceBaseEndpoint(ctx, "S3")
			return endpoint
		}
	}
	return ""
}

// authorities returns the CAs of AWS_CA_BUNDLE or the profile. Otherwise it returns the system's CAs with those of
// SSL_CERT_FILE, which Go reads only on some systems, or nil.
func (s awsSettings) authorities() *x509.CertPool {
	if client, ok := s.HTTPClient.(*awshttp.BuildableClient); ok {
		if c := client.GetTransport().TLSClientConfig; c != nil && c.RootCAs != nil {
			return c.RootCAs
		}
	}
	extra, err := os.ReadFile(os.Getenv("SSL_CERT_FILE"))
	if err != nil {
		return nil
	}
	pool, err := x509.SystemCertPool()
	if err != nil {
		pool = x509.NewCertPool()
	}
	pool.AppendCertsFromPEM(extra)
	return pool
}

// credentials returns the current credentials. The SDK caches and renews them.
func (s awsSettings) credentials(ctx context.Context) (aws.Credentials, error) {
	if s.err != nil {
		return aws.Credentials{}, fmt.Errorf("load the AWS configuration: %w", s.err)
	}
	limited, cancel := context.WithTimeout(ctx, credentialsTimeout)
	defer cancel()
	c, err := s.Credentials.Retrieve(limited)
	if err != nil && ctx.Err() == nil {
		const remedy = "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_PROFILE"
		err = fmt.Errorf("there are no credentials: %s: %w", remedy, err)
	}
	return c, err
}

const (
	globalHost    = "s3.amazonaws.com"
	defaultRegion = "us-east-1"
)

var (
	// awsRegion matches the region in the name of an AWS endpoint: public, FIPS, PrivateLink or Outposts.
	awsRegion = regexp.MustCompile(
		`(?:^|\.)s3[.-](?:(?:fips|dualstack|outposts)\.)*([a-z]+(?:-[a-z]+)+-\d+)\.(?:vpce\.)?amazonaws\.com(?:\.cn)?$`)

	// awsPublic matches the AWS endpoints that stand for the public endpoint of the bucket's region.
	awsPublic = regexp.MustCompile(`^s3(?:[.-](?:dualstack\.)?[a-z][a-z-]*-\d+)?\.amazonaws\.com(?:\.cn)?$`)
)

// regionOf returns the region in the name of an AWS endpoint, or "".
func regionOf(endpoint *url.URL) string {
	if match := awsRegion.FindStringSubmatch(endpoint.Hostname()); match != nil {
		return match[1]
	}
	return ""
}

// publicHost returns the public S3 endpoint of an AWS region.
func publicHost(region string) string {
	switch {
	case strings.HasPrefix(region, "cn-"):
		return "s3.dualstack." + region + ".amazonaws.com.cn"
	case strings.HasPrefix(region, "us-iso-"):
		return "s3." + region + ".c2s.ic.gov"
	case strings.HasPrefix(region, "us-isob-"):
		return "s3." + region + ".sc2s.sgov.gov"
	}
	if host := "s3.dualstack." + region + ".amazonaws.com"; awsPublic.MatchString(host) {
		return host
	}
	return publicHost(defaultRegion) // not an AWS region; the response names the right one
}

func isOutpost(endpoint *url.URL) bool { return strings.Contains(endpoint.Hostname(), ".s3-outposts.") }

// bucketURL returns the URL of a bucket, which ends with a slash. AWS, Google and Alibaba expect the bucket in the host
// name, unless it contains a dot, which their certificates do not cover. Other servers expect it in the path.
func bucketURL(endpoint *url.URL, region, bucket string) url.URL {
	u := url.URL{Scheme: endpoint.Scheme, Host: endpoint.Host, Path: "/"}
	if port := endpoint.Port(); u.Scheme == "http" && port == "80" || u.Scheme == "https" && port == "443" {
		u.Host = strings.TrimSuffix(u.Host, ":"+port)
	}
	name := endpoint.Hostname()
	public := awsPublic.MatchString(name)
	if public {
		u.Host = publicHost(region)
	}
	virtual := public || regionOf(endpoint) != "" && !isOutpost(endpoint) ||
		name == "storage.googleapis.com" || strings.HasSuffix(name, ".aliyuncs.com")
	if virtual && (u.Scheme == "http" || !strings.Contains(bucket, ".")) {
		u.Host = bucket + "." + u.Host
	} else {
		u.Path += bucket + "/"
	}
	return u
}
