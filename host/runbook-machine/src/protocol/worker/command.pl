# Runs a command, as the shell does with the text from protocol/script.rs. All output passes through the worker. So
# processes that the command leaves running don't hold the worker's streams, and short output that must not be lost is
# saved together with the end mark. For a read, $marks, $boot, $session, $keep and $flush are empty.
sub command {
    my ($nonce, $marks, $boot, $session, $keep, $cwd, $flush, $input, $natural, $n, @argv) = @_;
    my @env = splice @argv, 0, $n;
    if ($marks eq "" && @argv == 3 && $argv[0] eq "test" && $argv[1] =~ /\A-[efdh]\z/ && ($cwd eq "" || chdir $cwd)) {
        my $p = $argv[2];
        my $is = $argv[1] eq "-e" ? -e $p : $argv[1] eq "-f" ? -f $p : $argv[1] eq "-d" ? -d $p : -l $p;
        back();
        put(*STDOUT, "$nonce S 0\n$nonce A " . ($is ? 0 : 1) . "\n") or exit 1;
        return;
    }
    my ($in, $to_in, $out, $to_out, $err, $to_err, $pid);
    local $changing = $marks ne "";
    if (($input eq "" ? open $in, "<:unix", "/dev/null" : pipe $in, $to_in) && pipe($out, $to_out) && pipe($err, $to_err)) {
        # This can't block, because the input is small enough for any pipe.
        if ($to_in) { put($to_in, $input); close $to_in }
        $pid = spawn($nonce, $marks, $boot, $session, $cwd, $natural, \@env, \@argv, $in, $to_out, $to_err);
    }
    if (!defined $pid) {
        put(*STDOUT, "$!\n$nonce A 125\n") or exit 1;
        return back();
    }
    back() if $cwd ne "";
    close $_ for $in, $to_out, $to_err;
    my ($status, $reads, $rounds, $checked) = (undef, 0, 0, time);
    # @new is the output that hasn't been forwarded yet, and @passed says whether any has been. Saved output is in
    # @said, or in @files once it is too long for a mark.
    my @from = ($out, $err);
    # @from has to hold the only handles, so that dropping one closes its pipe.
    ($out, $err) = ();
    my @new = ("$nonce S $pid\n") x 2;
    my (@passed, @files, @left, @said);
    my $pass = sub {
        $reads = 0;
        for my $i (0, 1) {
            next if $new[$i] eq "";
            # If the connection is gone, a read gets SIGPIPE and a write runs to its end.
            put($i ? *STDERR : *STDOUT, $new[$i]) || $changing or undef $from[$i];
            ($new[$i], $passed[$i]) = ("", 1);
        }
    };
    my $hold = sub {
        my ($i, $piece) = @_;
        if (!@files) {
            $said[$i] .= $piece;
            return if length($said[0] // "") + length($said[1] // "") <= 1024;
            for my $j (0, 1) {
                my $first = "$nonce S $pid\n" . ($said[$j] // "");
                open $files[$j], ">", $marks . (".out", ".err")[$j];
                put($files[$j], $first);
                $left[$j] = $keep - length $first;
            }
            return;
        }
        $piece = substr $piece, 0, $left[$i] > 0 ? $left[$i] : 0;
        $left[$i] -= length $piece;
        put($files[$i], $piece);
    };
    while (defined $from[0] || defined $from[1]) {
        my $r = "";
        for (@from) { vec($r, fileno $_, 1) = 1 if defined }
        my $ready = select $r, undef, undef, defined $status ? 0 : $new[0] . $new[1] ne "" ? 0.02 : 0.2;
        if ($ready > 0) {
            for my $i (0, 1) {
                next if !defined $from[$i] || !vec $r, fileno $from[$i], 1;
                my $got = sysread $from[$i], my $piece, defined $status ? 1048576 : 65536;
                next if !defined $got;
                if (!$got) { undef $from[$i]; next }
                $hold->($i, $piece) if $keep ne "";
                $new[$i] .= $piece;
            }
            # Output is forwarded in batches, to save packets.
            $pass->() if ++$reads >= 8 || length($new[0]) + length($new[1]) > 65536;
            # A process that the command left running may hold the streams open for ever.
            last if defined $status && ++$rounds > 2;
            # It may also write without a pause. Filters of the command's own output get a moment to finish.
            next if defined $status || abs(time - $checked) < 2;
            $checked = time;
            if (waitpid($pid, 1) == $pid) { $status = $?; select undef, undef, undef, 0.2 }
        }
        elsif (defined $status) { last }
        elsif (waitpid($pid, 1) == $pid) { $status = $? }
        else { $pass->() }
    }
    if (!defined $status) {
        # The command has closed its streams. Most commands exit right after that.
        for (1 .. 20) {
            if (waitpid($pid, 1) == $pid) { $status = $?; last }
            select undef, undef, undef, 0.0002;
        }
        if (!defined $status) {
            $pass->();
            1 while waitpid($pid, 0) < 0 && $! == 4;
            $status = $?;
        }
    }
    swallow(@from) if defined $from[0] || defined $from[1];
    $status = $status & 127 ? 128 + ($status & 127) : $status >> 8;
    if ($marks ne "") {
        $new[1] .= flush_disks() if $flush eq "disks";
        if ($flush ne "disks" && $flush ne "") {
            my $said = eval { output("sh", "-c", $flush) };
            $status ||= 74 if !defined $said || $?;
            $new[1] .= $said;
        }
        my $said = $keep eq "" || @files ? "" : join " ", "said", map { unpack("H*", $_ // "") || "-" } @said[0, 1];
        jot($marks, $said eq "" ? () : $said, "end $status");
        for (0, 1) { put($files[$_], "$nonce E $status\n") if @files && $left[$_] > 0 }
    }
    # Most commands write nothing to standard error. Then no markers are sent there either.
    my $silent = !$passed[1] && $new[1] eq "$nonce S $pid\n";
    $silent or put(*STDERR, "$new[1]$nonce E $status\n") or exit 1;
    put(*STDOUT, "$new[0]$nonce " . ($silent ? "A" : "E") . " $status\n") or exit 1;
}
# Does what `rb_flush_disks` of sh/flush.sh does. Returns a line for each disk that can't be flushed.
sub flush_disks {
    my ($syncfs, $said, %seen) = ((calls())[5] // 0, "");
    my $mounts;
    if (!$syncfs || !open $mounts, "<", "/proc/self/mounts") { eval { output("sync") }; return "" }
    for my $line (<$mounts>, "/dev/ / root rw") {
        my ($device, $path, $type, $options) = split / /, $line;
        next if "$type:$device" !~ m{\A(?:zfs|bcachefs|ubifs|virtiofs):|\A[^:]*:/dev/};
        next if $options !~ /\Arw/ || $path =~ m{\A/dev/} || $seen{$device} || $seen{$path};
        $path =~ s/\\([0-7]{3})/chr oct $1/ge;
        -d $path && open(my $f, "<:unix", $path) or next;
        @seen{ $device, $path } = (1, 1);
        $said .= "runbook: $path can't be flushed: $!\n" if syscall($syncfs, fileno $f);
    }
    return $said;
}
# Exits a forked child without perl's cleanup, which would flush and close the handles that it shares with the worker.
sub leave {
    undef $temp;
    exec "sh", "-c", "exit $_[0]";
    kill "KILL", $$;
}
# Starts the command with these three streams, and returns its pid. As much as possible is prepared before the fork,
# because the child has to map or copy each page of perl that it touches.
sub spawn {
    my ($nonce, $marks, $boot, $session, $cwd, $natural, $env, $argv, @streams) = @_;
    my ($setsid, undef, undef, $dup3, $clone) = calls();
    my ($in, $out, $err) = map { fileno $_ } @streams;
    my ($folder, $name) = $marks =~ m{\A(.*)/([^/]*)\z}s;
    my ($notes, $in_charge);
    my $refusal =
          $cwd ne "" && !chdir($cwd)                     ? "cwd"
        : $marks eq ""                                   ? ""
        : !open($notes, ">>:unix", "$folder/marks")      ? "marks"
        : !open($in_charge, "<:unix", "$folder/session") ? "session"
        :                                                  "";
    my %env = environment($natural, @$env);
    my @set = grep { defined $env{$_} } keys %env;
    delete local @ENV{ grep { !defined $env{$_} } keys %env };
    local @ENV{@set} = @env{@set};
    # CLONE_VFORK | SIGCHLD suspends the parent until the child calls exec. Until then, each page that the parent wrote
    # to would be copied. Older perls wouldn't notice that the child is another process.
    my $pid = $clone && $] >= 5.016 ? syscall($clone, 0x4011, 0, 0, 0, 0) : -1;
    $pid = fork if $pid < 0;
    return $pid if !defined $pid || $pid;
    if ($dup3) {
        syscall($dup3, $in, 0, 0) >= 0 && syscall($dup3, $out, 1, 0) >= 0 && syscall($dup3, $err, 2, 0) >= 0 or leave(125);
        syscall($setsid);
    }
    else {
        open STDIN, "<&", $in and open STDOUT, ">&", $out and open STDERR, ">&", $err or leave(125);
        eval { require POSIX; POSIX::setsid() };
    }
    # The start mark is written before the session is read. So a newer session either sees the mark, or is seen here.
    if ($marks ne "" && $refusal eq "") {
        my $text = "\n$name start $boot $nonce $$ .\n";
        if (syswrite($notes, $text) != length $text) { $refusal = "marks" }
        elsif (!sysread($in_charge, $text, 64) || index($text, "$session ") != 0) { $refusal = "session" }
    }
    if ($refusal ne "") {
        jot($marks, "refused") if $refusal eq "session";
        put(*STDERR, "$nonce F $refusal\n");
        leave(125);
    }
    exec { $$argv[0] } @$argv;
    my $status = $! == 2 ? 127 : 126;
    put(*STDERR, "$$argv[0]: $!\n");
    leave($status);
}
# Returns the variables in which a command's environment differs from the worker's. An undef value removes a variable.
sub environment {
    my ($natural, @own) = @_;
    my %env = (PWD => scalar readlink "/proc/self/cwd");
    if ($natural) {
        $env{LC_ALL} = undef;
        @env{qw(LANG LC_CTYPE LC_COLLATE LC_NUMERIC LC_TIME LC_MONETARY)} = $locale if $locale ne "";
    }
    return %env, map { split /=/, $_, 2 } @own;
}
# Appends marks of a write, in the format that state/marks.rs describes.
sub jot {
    my ($marks, @notes) = @_;
    my ($folder, $name) = $marks =~ m{\A(.*)/([^/]*)\z}s;
    open my $f, ">>:unix", "$folder/marks" or return;
    return put($f, join "", map { "\n$name $_ .\n" } @notes);
}
# Drains the streams that a command's leftover processes still hold. Without a reader, SIGPIPE would kill those
# processes.
sub swallow {
    my @from = @_;
    my $pid = fork;
    return if !defined $pid || $pid;
    my ($setsid) = calls();
    syscall($setsid) if $setsid;
    $SIG{HUP} = "IGNORE";
    defined $from[0] ? open STDIN, "<&", $from[0] : open STDIN, "<", "/dev/null";
    defined $from[1] ? open STDOUT, "<&", $from[1] : open STDOUT, "<", "/dev/null";
    open STDERR, ">", "/dev/null";
    exec "sh", "-c", "exec 3<&0; cat <&3 >/dev/null & cat <&1 3<&- >/dev/null &";
    kill "KILL", $$;
}
