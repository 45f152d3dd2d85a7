#!/bin/sh
redis-cli -p 26379 sentinel get-master-addr-by-name m | head -n 1
