# An empty mapping in a document empties the stored value of its name, or hides a v2 directory behind an empty file.
# wrong in: 0.4.0
# excuses: apply .*": \{\}.* => exit code 0, keys \[-\S+ \(lease\) \+\S+="" \(lease\)\]
serve m1 --enable-v2=true
kvorum put /c/tls on
kvorum put /c/auth/user ann
printf 'a: 1\ntls: {}\nauth: {}\n' | kvorum apply /c/
[ "$(kvorum get /c/tls --print-value-only)" = on ] || wrong "the value was emptied"
curl -s "${client[m1]}/v2/keys/c/auth" | grep -F '"dir":true' || wrong "the directory became a file"
