# Functions for the scripts that make and read the sample $SAMPLE of the release $VERSION. Its files are in $samples.
samples=$PRIVATE/samples archive=$TESTDATA/samples/$SAMPLE.tar.gz
mkdir "$samples"

pack() {
	rm -f "$samples"/*/reserve
	tar --sparse --sort=name --owner=0 --group=0 --numeric-owner -C "$samples" -c . | gzip -9n >"$archive"
}

unpack() { tar -xzf "$archive" --no-same-owner -C "$samples" "$@"; }

# The samples are encrypted for this key, which protects nothing.
recipient=age1tjaly8mm326ymfxze5y43y69cjm6888pcnc6jeshkswklgk3wg7qmxqdgd
echo AGE-SECRET-KEY-12GNRAAT62G0SP9WNRRAAY7WMQTZWSW00WGNFNPDPQRE9MMCA6VWQDTHL2E >"$PRIVATE/identity"

# The recorded peer URLs are sockets in the working directory, so the members find each other in any later run.
sample_member() { serve "$1" --data-dir "$PRIVATE/samples/$1" --listen-peer-urls "unix://$1:1" "${@:2}"; }
sample_witness() {
	launch witness kvorum witness --data-dir "$PRIVATE/samples/witness" --listen-peer-urls unix://witness:1 --join "$1"
}

# journal TARGET prints the directory in which sync keeps the originals of a file or directory during a rollout.
journal() { echo "$XDG_STATE_HOME/kvorum-sync/kvorum-undo-$EUID-$(printf %s "$(realpath "$1")" | sha256sum | head -c 32)"; }

century=3000000000 # seconds
