# For the unit about client eviction. It expects a server to have read what one client has flushed before it answers
# another, which holds only if the data fits into the socket's buffer and one thread reads both.

# Waits until nothing is in transit to the server.
proc await_read {} {
    set port [format :%04X $::port]
    wait_for_condition 1000 10 {
        ![regexp "$port \\S+ 01 \\S+:0*\[1-9A-F\]|$port 01 0*\[1-9A-F\]" [exec cat /proc/net/tcp]]
    } else {
        fail "the server does not read its input"
    }
}

proc await_disconnection {args} {
    foreach name $args {
        wait_for_condition 1000 10 {![client_exists $name]} else { fail "$name stays connected" }
    }
}
