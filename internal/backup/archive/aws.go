package archive

import (
	"cmp"
	"context"
	"crypto/x509"
	"fmt"
	"os"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	awshttp "github.com/aws/aws-sdk-go-v2/aws/transport/http"
	awsconfig "github.com/aws/aws-sdk-go-v2/config"
)

// credentialsTimeout limits the time to fetch credentials from a remote source, for example to assume an IAM role.
const credentialsTimeout = 20 * time.Second

// awsSettings are what AWS's tools use too: environment variables and the profiles in ~/.aws.
type awsSettings struct {
	aws.Config
	files watchedFiles // the files that the SDK reads only once
}

// loadAWSSettings loads the AWS configuration. The result lists the files to watch even on error, so that the caller
// can notice a repair. It keeps the paths in earlier, because a failed load does not reveal the profile's CA bundle.
func loadAWSSettings(earlier watchedFiles) (awsSettings, error) {
	// The files are read before the SDK reads them, so a concurrent change causes another load.
	s := awsSettings{files: watchedFiles{}}
	for path := range earlier {
		s.files.add(path)
	}
	s.files.add(cmp.Or(os.Getenv("AWS_SHARED_CREDENTIALS_FILE"), awsconfig.DefaultSharedCredentialsFilename()))
	s.files.add(cmp.Or(os.Getenv("AWS_CONFIG_FILE"), awsconfig.DefaultSharedConfigFilename()))
	s.files.add(os.Getenv("AWS_CA_BUNDLE"))
	s.files.add(os.Getenv("SSL_CERT_FILE"))

	var err error
	if s.Config, err = awsconfig.LoadDefaultConfig(context.Background()); err != nil {
		return s, fmt.Errorf("load the AWS configuration: %w", err)
	}
	s.files.add(s.profile().CustomCABundle)
	return s, nil
}

// watchedFiles maps paths to the content that the files had when they were added.
type watchedFiles map[string]string

func (w watchedFiles) add(path string) {
	if _, added := w[path]; !added && path != "" {
		w[path] = regularContent(path)
	}
}

// changed reports whether a file has new content. A missing or empty file has none: it may be in the middle of being
// replaced, and loading it would select another source of credentials.
func (w watchedFiles) changed() bool {
	for path, before := range w {
		if now := regularContent(path); now != "" && now != before {
			return true
		}
	}
	return false
}

// regularContent returns the content of a regular file, or "". A pipe can be read only once, which is left to the SDK.
func regularContent(path string) string {
	if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() {
		return ""
	}
	content, _ := os.ReadFile(path)
	return string(content)
}

// profile returns the selected profile, which is zero if there is none.
func (s awsSettings) profile() awsconfig.SharedConfig {
	for _, source := range s.ConfigSources {
		if profile, ok := source.(awsconfig.SharedConfig); ok {
			return profile
		}
	}
	return awsconfig.SharedConfig{}
}

// endpoint returns the configured S3 endpoint, in the order of precedence of the AWS SDKs.
func (s awsSettings) endpoint() string {
	return cmp.Or(os.Getenv("AWS_ENDPOINT_URL_S3"), os.Getenv("AWS_ENDPOINT_URL"), s.serviceEndpoint(),
		aws.ToString(s.BaseEndpoint), defaultEndpoint)
}

// serviceEndpoint returns the S3 endpoint in the profile's [services] section, or "".
func (s awsSettings) serviceEndpoint() string {
	ctx := context.Background()
	if ignore, _, _ := awsconfig.GetIgnoreConfiguredEndpoints(ctx, s.ConfigSources); ignore {
		return ""
	}
	endpoint, _, _ := s.profile().GetServiceBaseEndpoint(ctx, "S3")
	return endpoint
}

// rootCAs returns the CAs of AWS_CA_BUNDLE or the profile. Otherwise it returns the system's CAs with those of
// SSL_CERT_FILE, which Go reads only on some systems, or nil.
func (s awsSettings) rootCAs() *x509.CertPool {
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

// credentials returns the current credentials. The SDK caches temporary ones, and reads their token file again to
// renew them.
func (s awsSettings) credentials(ctx context.Context) (aws.Credentials, error) {
	limited, cancel := context.WithTimeout(ctx, credentialsTimeout)
	defer cancel()
	c, err := s.Credentials.Retrieve(limited)
	if err != nil && ctx.Err() == nil {
		err = credentialsError{err}
	}
	return c, err
}

// credentialsError reports that no source has provided credentials.
type credentialsError struct{ cause error }

func (e credentialsError) Error() string {
	return "there are no credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_PROFILE: " + e.cause.Error()
}

func (e credentialsError) Unwrap() error { return e.cause }

// RetryableError prevents retries by the S3 client, because the credentials provider has already retried.
func (credentialsError) RetryableError() bool { return false }
