package archive

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/launch"
	"github.com/kvorum/kvorum/internal/testenv/port"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

// startMinIO runs a server in a region that its clients are not configured for, and returns its endpoint.
func startMinIO(t *testing.T) string {
	program, err := exec.LookPath("minio")
	if err != nil {
		t.Skip("minio is not installed")
	}
	const user, password = "backups", "backups-secret"
	t.Setenv("AWS_ACCESS_KEY_ID", user)
	t.Setenv("AWS_SECRET_ACCESS_KEY", password)
	t.Setenv("AWS_CONFIG_FILE", os.DevNull)
	address := port.Free(t)
	server := exec.Command(program, "server", "--quiet", "--address", address, t.TempDir())
	server.Env = []string{
		"HOME=" + t.TempDir(), "MINIO_ROOT_USER=" + user, "MINIO_ROOT_PASSWORD=" + password,
		"MINIO_SITE_REGION=eu-test-1", "MINIO_BROWSER=off", "MINIO_UPDATE=off",
	}
	launch.Start(t, server)
	return "http://" + address
}

// newMinIOBucket creates a bucket, and returns an archive in it whose client has not learned the region yet.
func newMinIOBucket(t *testing.T, endpoint, name string, locked bool) (*Archive, *bucket) {
	o := Options{Location: "s3://" + name + "/a%20b+ü?endpoint=" + endpoint}
	b := open(t, o).store.(*bucket)
	wait.For(t, "the bucket", func() bool {
		_, err := call(t.Context(), b.session, (*s3.Client).CreateBucket,
			&s3.CreateBucketInput{Bucket: &name, ObjectLockEnabledForBucket: &locked})
		return err == nil
	})
	return open(t, o), b
}

// Unlike the fake of the other tests, MinIO verifies signatures and checksums, and enforces Object Lock.
func TestBucket_WorksWithMinIO(t *testing.T) {
	testenv.Campaign(t)
	endpoint := startMinIO(t)

	t.Run("save and prune", func(t *testing.T) {
		a, _ := newMinIOBucket(t, endpoint, "plain", false)
		content := noise(partBytes + 1000)
		whole := save(t, a, noon, 1, content)
		var got bytes.Buffer
		must(t, a.Read(t.Context(), whole, &got))
		if !bytes.Equal(got.Bytes(), content) {
			t.Error("the content has changed")
		}
		file := database(t, 0, 4000)
		newest := savePieces(t, a, noon.Add(time.Hour), 2, file)
		if all := list(t, a); len(all) != 2 {
			t.Errorf("the bucket contains %v", all)
		}
		must(t, a.Check(t.Context(), whole))

		must(t, a.Prune(t.Context(), Retention{Count: 1}, noon.Add(time.Hour)))
		if all := list(t, a); len(all) != 1 || all[0].Revision != 2 {
			t.Errorf("pruning has left %v", all)
		}
		if err := a.Check(t.Context(), whole); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("the pruned backup: %v", err)
		}
		must(t, a.Check(t.Context(), newest))
		checkContent(t, a, newest, file)
	})

	t.Run("Object Lock", func(t *testing.T) {
		a, b := newMinIOBucket(t, endpoint, "locked", true)
		for i, days := range []int32{1, 5, 2} { // the last backup cannot shorten the retention
			setDefaultRetention(t, b, days)
			saved := savePieces(t, a, noon.Add(time.Duration(i)*time.Hour), 1, database(t, 0, 2000))
			must(t, saved.Unlocked)
			want, err := b.retention(t.Context(), saved.name())
			must(t, err)
			names, err := a.pieceNames(t.Context(), saved)
			must(t, err)
			early := slices.ContainsFunc(names, func(name string) bool {
				has, err := b.below(piecesDir).retention(t.Context(), name)
				return err != nil || has.until.Before(want.until)
			})
			if early || want.mode != types.ObjectLockModeCompliance {
				t.Errorf("with %d days, a piece is unlocked before its backup, whose retention is %v", days, want)
			}
		}
		save(t, a, noon.Add(3*time.Hour), 2, noise(singleBytes+1000)) // parts need checksums too
		must(t, a.Prune(t.Context(), Retention{Count: 1}, noon.Add(3*time.Hour)))
		if all := list(t, a); len(all) != 1 {
			t.Errorf("pruning has left %v", all)
		}
	})

	t.Run("wrong key", func(t *testing.T) {
		t.Setenv("AWS_SECRET_ACCESS_KEY", "wrong")
		_, err := open(t, Options{Location: "s3://plain?endpoint=" + endpoint}).List(t.Context())
		if !errors.Is(err, fs.ErrPermission) || !strings.Contains(err.Error(), "(403 SignatureDoesNotMatch)") {
			t.Errorf("got %v", err)
		}
	})
}

func setDefaultRetention(t *testing.T, b *bucket, days int32) {
	retention := &types.DefaultRetention{Mode: types.ObjectLockRetentionModeCompliance, Days: aws.Int32(days)}
	_, err := call(t.Context(), b.session, (*s3.Client).PutObjectLockConfiguration, &s3.PutObjectLockConfigurationInput{
		Bucket: &b.name,
		ObjectLockConfiguration: &types.ObjectLockConfiguration{
			ObjectLockEnabled: types.ObjectLockEnabledEnabled, Rule: &types.ObjectLockRule{DefaultRetention: retention},
		},
	})
	must(t, err)
}
