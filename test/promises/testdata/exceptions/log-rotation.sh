# --enable-log-rotation has no effect, so the log fills the disk.
# wrong in: 0.1.0 0.2.0
head -c 2000000 /dev/zero >server.log
serve m1 --log-outputs server.log --enable-log-rotation --log-rotation-config-json '{"maxsize": 1}'
finish m1
[ "$(wc -c <server.log)" -lt 2000000 ] || wrong "the log grows beyond its limit"
