# A clone saves its changes beside those of the original, and a restore mixes them without a warning.
# wrong in: 0.4.0
backups=(--backup-to "$PRIVATE/backups" --backup-changes-interval 1s)
saved() { await "ls $PRIVATE/backups/*-r$(revision)-*.changes.zst.sha256"; }
serve m1 "${backups[@]}"
await "ls $PRIVATE/backups/*.db.zst.sha256"
kvorum put both 1
saved
finish m1
cp -a "$PRIVATE/m1" "$PRIVATE/clone"

serve m1 "${backups[@]}" --data-dir "$PRIVATE/clone"
kvorum put clone 1
saved
finish m1
serve m1 "${backups[@]}"
kvorum put original 1
kvorum put original 2
saved
finish m1
! kvorum restore "$PRIVATE/backups" --data-dir "$PRIVATE/restored" 2>"$PRIVATE/error" || wrong "restore has not asked"
grep -e --history "$PRIVATE/error"
