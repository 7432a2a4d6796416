# follow LANGUAGE starts the program in that language, with the client in $SOURCE and the cache $samples/LANGUAGE.
follow() {
	local followers=$TESTDATA/samples/followers arguments=("http://$ETCDCTL_ENDPOINTS" "$samples/$1") quick=-XX:TieredStopAtLevel=1
	case $1 in
	go) launch go follower "$samples/go" ;;
	python) launch python env PYTHONUTF8=1 PYTHONPATH="$SOURCE/clients/python/src" python3 -B "$followers/follow.py" "${arguments[@]}" ;;
	node)
		mkdir node_modules
		ln -s "$SOURCE/clients/node" node_modules/kvorum
		cp "$followers/follow.mjs" .
		launch node node follow.mjs "${arguments[@]}"
		;;
	java)
		javac -J$quick -encoding UTF-8 -d classes "$SOURCE"/clients/java/src/main/java/io/github/kvorum/*.java "$followers/Follow.java"
		launch java java $quick -Dfile.encoding=UTF-8 -Dstdout.encoding=UTF-8 -cp classes Follow "${arguments[@]}"
		;;
	esac
}
