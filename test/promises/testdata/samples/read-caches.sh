# Starts each client from what make-caches.sh has stored, during an outage. A new store then starts. The client must keep its
# cached content while the folder is empty there, and then use the next release. The expected output for 0.6.0 says so too,
# although that version itself took the empty folder.
. "$TESTDATA/samples/common.sh"
. "$TESTDATA/samples/followers/follow.sh"
unpack
languages=$(ls "$samples")

place m1
for language in $languages; do follow "$language"; done
for language in $languages; do await "grep ^uses $PRIVATE/$language.log"; done

serve m1
newest_format m1
for language in $languages; do await "kvorum machines | grep ^$language"; done
kvorum apply - /app/ --format yaml --message second <<<'{name: new, db: {host: db2}}'
for language in $languages; do
	await "grep '^uses new' $PRIVATE/$language.log"
	exact "grep ^uses \$PRIVATE/$language.log | uniq"
done
