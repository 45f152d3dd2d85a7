#!/bin/sh
redis-cli -p 26379 info sentinel | grep slaves=2,sentinels=3
