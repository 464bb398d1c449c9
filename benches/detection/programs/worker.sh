# A queue worker for busybox. A job takes JOB_MS of CPU time, and at most one starts every INTERVAL_MS. It logs the
# milliseconds that each job took.
# It uses only builtins, because a fork is expensive under emulation.
mkfifo /never
pause() { read -r -t "$1" _ <>/never; }
clock() { read -r uptime _ </proc/uptime; now=${uptime%.*}${uptime#*.}0; }

# Pods cannot start on a saturated emulated node, so all wait for a signal.
until [ -e /go ]; do pause 2; done
pause 10
while :; do
  clock
  began=$now next=$((now + INTERVAL_MS))
  read -r used _ </proc/self/schedstat
  enough=$((used + JOB_MS * 1000000))
  while [ "$used" -lt $enough ]; do read -r used _ </proc/self/schedstat; done
  clock
  echo $((now - began))
  left=$((next - now))
  [ $left -le 0 ] || pause $((left / 1000)).$((left / 100 % 10))$((left / 10 % 10))
done
