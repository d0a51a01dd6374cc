# The worker for machines that have perl. It handles files and starts commands by itself, and passes everything else to
# a shell. Comment lines are removed before it is sent.
#
# It reads blocks. Each is a line with a letter and a length, followed by that many bytes:
#
# - S is text for the shell.
# - F is a file operation, as length-prefixed fields: a nonce, the operation's name, and its arguments.
# - D is data for the preceding operation.
# - C is a command, also as fields.
# - L is the code between "Only changes need this:" and "All need this:". It is only sent before the first write,
#   because perl takes a while to compile it.
# - B is the next block's nonce and the process groups of the shell's earlier commands. If one of them is alive, it
#   could write into the output, so the worker exits.
#
# The worker answers as the shell would, with the same markers. See protocol/frame.rs for the markers, and files/ for
# the meaning of the operations.
use strict;
our ($sh, $to_sh, $temp, $sha, $calls, $changing, $accounts, %accounts);
my $umask = umask;
my $root = (stat "/")[0];
delete @ENV{qw(ENV BASH_ENV CDPATH)};
my $locale = $ENV{LC_ALL} // "";
$ENV{LC_ALL} = "C";
for my $d (qw(/usr/local/sbin /usr/sbin /sbin /snap/bin)) { $ENV{PATH} .= ":$d" if ":$ENV{PATH}:" !~ /:\Q$d\E:/ }
my $home = $ENV{HOME};
defined $home && chdir $home or chdir "/";
$SIG{TERM} = sub { exit 1 };
# A write must get its end mark even if the connection is lost.
$SIG{HUP} = $SIG{INT} = sub { exit 1 if !$changing };
# SIGPIPE is caught rather than ignored, because child processes would inherit an ignored signal.
$SIG{PIPE} = sub { };
# The worker exits when its shell dies, because the controller would otherwise keep waiting for the shell's answer.
$SIG{CHLD} = sub { local ($?, $!); if ($sh && waitpid($sh, 1) == $sh) { undef $sh; exit 1 } };
END { unlink $temp if defined $temp }

sub fail { die [@_] }
sub failed { fail("failed", @_) }
# Returns the syscall numbers of setsid, fsync, listxattr, dup3, clone and syncfs, or none on an unknown architecture.
# Perl only offers them through modules, and loading one takes longer than most commands run.
sub calls {
    if (!$calls) {
        my ($head, %known) = ("", "2 62" => [112, 74, 194, 292, 56, 306], "2 183" => [157, 82, 11, 24, 220, 267]);
        if ($^O eq "linux" && open my $f, "<", "/proc/self/exe") { read $f, $head, 20 }
        $calls = $known{length $head == 20 ? join " ", unpack "x4 C x13 v", $head : ""} // [];
    }
    return @$calls;
}
sub brand_new { return scalar(my @known = calls()) ? 0302 : eval { require Fcntl; Fcntl::O_RDWR() | Fcntl::O_CREAT() | Fcntl::O_EXCL() } // 0302 }
sub bytes {
    my ($n, $b) = (shift, "");
    while ($n > length $b) { my $r = read(DATA, $b, $n - length $b, length $b); exit 1 if !$r }
    return $b;
}
sub block {
    defined(my $head = <DATA>) or return;
    return split / /, $head;
}
sub put {
    my ($to, $b) = @_;
    my $at = 0;
    while ($at < length $b) {
        my $n = syswrite $to, $b, 131072, $at;
        if (defined $n) { $at += $n } elsif ($! != 4) { return }
    }
    return 1;
}
sub back { defined $home && chdir $home or chdir "/" }
sub here { my $d = readlink "/proc/self/cwd"; return defined $d ? $d : words("sh", "-c", "pwd -P") }
sub real { return words("readlink", "-f", shift) }
# Returns a program's output without its final newline, or undef if it failed. Programs replace modules, which some perl
# installations lack.
sub words { my $w = output(@_); return $? || $w !~ s/\n\z// || $w eq "" ? undef : $w }

# Enters a directory as far as it exists. Returns the real path, the missing part, and whether the real path was
# entered.
sub near {
    my ($n, $rest) = (shift, "");
    until (chdir $n) {
        if (-e $n || -l $n) {
            my $r = real($n);
            return defined $r ? ($r, $rest, 0) : ();
        }
        $n =~ s{/([^/]*)\z}{}s or return;
        $rest = "/$1$rest";
        $n = "/" if $n eq "";
    }
    my $r = here();
    return defined $r && $r =~ m{\A/} ? ($r, $rest, 1) : ();
}
sub below { my ($r, $name) = @_; return ($r eq "/" ? "" : $r) . "/$name" }
sub jailed {
    my ($p, $jail) = @_;
    return 1 if $jail eq "";
    my ($dir, $name) = $jail =~ m{\A(.*)/([^/]*)\z}s;
    my ($r, $rest) = near($dir eq "" ? "/" : $dir) or return;
    return 1 if $p eq below($r eq "/" ? $rest : "$r$rest", $name);
    ($r, $rest) = near($jail) or return;
    my $j = $r eq "/" ? $rest : "$r$rest";
    return $p eq $j || substr($p, 0, 1 + length $j) eq "$j/";
}
sub outside { fail("denied", "it lies outside of what is granted") }

# True if Digest::SHA can be loaded. The first attempt stubs out its dependencies, which take most of the loading time
# and are only needed by functions that aren't called here.
sub can_hash {
    for my $alone (1, 0) {
        delete $INC{"Digest/SHA.pm"};
        local @INC{qw(strict.pm warnings.pm vars.pm Fcntl.pm Exporter.pm Carp.pm Digest/base.pm)} = ("none") x 7 if $alone;
        return 1 if eval { require Digest::SHA; Digest::SHA->new(256) };
    }
    return 0;
}
# Returns the SHA-256 of a file of about $size bytes. Large files are worth starting openssl, which uses the CPU's SHA
# instructions.
sub sha {
    my ($p, $size) = @_;
    if ($size <= 8388608) {
        $sha = can_hash() if !defined $sha;
        if ($sha) {
            open my $f, "<:unix", $p or failed("$!");
            my ($hash, $piece) = Digest::SHA->new(256);
            $hash->add($piece) while sysread($f, $piece, 32768) // failed("$!");
            return $hash->hexdigest;
        }
    }
    for my $tool ([qw(openssl dgst -sha256 -r)], ["sha256sum"], [qw(shasum -a 256)]) {
        next if $size <= 8388608 && $$tool[0] eq "openssl";
        my $h = output(@$tool, $p);
        return $1 if $h =~ /\A\\?([0-9a-f]{64})/;
    }
    failed("no tool there makes a SHA-256");
}
# Returns a program's standard output and error, and leaves its status in $?. The program can't get a file as its input:
# perl would move that file's offset by the amount that it has buffered of the worker's own input.
sub output {
    my @argv = @_;
    pipe my $r, my $w or failed("$!");
    my $pid = fork;
    failed("$!") if !defined $pid;
    if (!$pid) {
        undef $temp;
        open STDIN, "<", "/dev/null" and open STDOUT, ">&", $w and open STDERR, ">&", $w and exec { $argv[0] } @argv;
        print STDERR "$argv[0]: $!\n";
        exec "sh", "-c", "exit 127";
        kill "KILL", $$;
    }
    close $w;
    local $/;
    my $said = <$r>;
    1 while waitpid($pid, 0) < 0 && $! == 4;
    return $said;
}

# True if the path is on a file system that stores neither modes nor owners, such as FAT. The root file system is
# assumed to store them.
sub fixed {
    my ($p, $device) = @_;
    return 0 if $device == $root;
    open my $mounts, "<", "/proc/self/mounts" or return 0;
    while (<$mounts>) {
        my (undef, $at, $is) = split / /;
        next if $is !~ /fat|\Amsdos\z/;
        $at =~ s/\\([0-7]{3})/chr oct $1/ge;
        return 1 if $p eq $at || substr($p, 0, 1 + length $at) eq "$at/";
    }
    return 0;
}
# Expires the cache of users and groups, which exists because each lookup reads a file or asks a server. The cache is
# cleared every second, after each command, and when /etc/passwd or /etc/group changes.
sub check_accounts {
    my $now = join " ", time, map { (stat "/etc/$_")[1, 7, 10] } qw(passwd group);
    ($accounts, %accounts) = $now if $now ne $accounts;
}
sub user_name { return $accounts{"user $_[0]"} //= getpwuid $_[0] }
sub group_name { return $accounts{"group $_[0]"} //= getgrgid $_[0] }
sub user_id { return $accounts{"uid $_[0]"} //= getpwnam $_[0] }
sub group_id { return $accounts{"gid $_[0]"} //= getgrnam $_[0] }
sub line {
    my @s = @_;
    return sprintf "%x/%d/%d/%d/%s/%s", @s[2, 7, 4, 5], user_name($s[4]) // "UNKNOWN", group_name($s[5]) // "UNKNOWN";
}
sub number {
    my ($find, $wanted, $name, $is) = @_;
    return "" if $wanted eq "" || $wanted eq $name || $wanted eq $is;
    return $wanted if $wanted =~ /\A[0-9]+\z/;
    return $find->($wanted) // "";
}

sub look_at {
    my ($what, $path, $parent, $name, $jail, $wanted, $keep, $user, $group) = @_;
    my ($r, $rest, $sure) = near($parent) or failed("no permission to enter $parent");
    my $p = $name eq "" ? "/" : below($r eq "/" ? $rest : "$r$rest", $name);
    if ($what eq "sha256" && -l $p) {
        my $t = real($p);
        if (!defined $t) { $jail eq "" ? fail("notfound", "the link leads nowhere") : outside() }
        $p = $t;
        jailed($p, $jail) or outside();
    }
    elsif ($path ne $jail) { jailed($p, $jail) or outside() }
    my @s = $sure && $rest ne "" ? () : lstat $p;
    if (!@s) {
        my $absent = $sure && $rest ne "" || $! == 2 || $! == 20;
        failed("$!") if !$absent;
        fail("conflict", $p =~ s{/[^/]*\z}{}sr . " is no directory") if $what eq "prior" && !$sure && $! == 20;
        fail("notfound", "nothing is there") if $what eq "sha256";
        return ("K", ("") x 3, number(\&user_id, $user, "", ""),
            number(\&group_id, $group, "", ""), $sure ? $rest =~ tr{/}{} : 0, "");
    }
    my ($line, $t, $h, $k, $content) = (line(@s), "", "", "");
    my $fixed = $what =~ /prior|tree/ && fixed($p, $s[0]) ? "~" : "";
    if (-l _) { $t = readlink $p; failed("the link cannot be read") if !defined $t }
    elsif (-f _) {
        if ($wanted ne "-" && ($wanted ne "small" || $s[7] <= 8388608)) {
            failed("Permission denied") if !-r $p;
            $h = sha($p, $s[7]);
            $k = $s[7] if $what =~ /prior|tree/ && $h ne $wanted && $s[7] <= $keep;
        }
    }
    elsif ($what eq "sha256") { fail("invalid", "it is not a regular file") }
    elsif (-d _ && $what eq "tree") {
        $content = archive($p, $keep);
        $k = length $content if defined $content;
    }
    my @names = (split m{/}, $line)[4, 5];
    my @answer = ("K", "$fixed$line", $t, $h, number(\&user_id, $user, $names[0], $s[4]),
        number(\&group_id, $group, $names[1], $s[5]), 0, $k);
    if (defined $content) { push @answer, $content }
    elsif ($k ne "") {
        open my $f, "<", $p or failed("$!");
        $content = "";
        1 while read $f, $content, $k - length $content, length $content;
        push @answer, $content;
    }
    return @answer;
}
# Returns a tar archive of a directory, or undef if it exceeds $keep bytes or tar failed.
sub archive {
    my ($p, $keep) = @_;
    pipe my $r, my $w or failed("$!");
    my $pid = fork;
    failed("$!") if !defined $pid;
    if (!$pid) {
        open STDIN, "<", "/dev/null" and open STDOUT, ">&", $w and open STDERR, ">", "/dev/null"
            and exec { "tar" } "tar", "-C", $p, "-cf", "-", ".";
        kill "KILL", $$;
    }
    close $w;
    my ($content, $n) = ("");
    while ($keep >= length $content) {
        $n = read $r, $content, 131072, length $content;
        last if !$n;
    }
    close $r;
    1 while waitpid($pid, 0) < 0 && $! == 4;
    return defined $n && $n == 0 && $? == 0 ? $content : undef;
}
sub ask {
    my $said = "";
    check_accounts();
    while (my @question = splice @_, 0, 9) {
        my @answer = eval { look_at(@question) };
        if ($@) { ref $@ or die $@; @answer = ("X", @{$@}) }
        $said .= join "", map { "$_\0" } @answer;
    }
    return $said;
}
sub look {
    my (undef, $path, $parent, $name, $jail, $limit) = @_;
    my ($r, $rest) = near($parent) or failed("no permission to enter $parent");
    my $p = $name eq "" ? "/" : below($r eq "/" ? $rest : "$r$rest", $name);
    if (-l $p) {
        my $t = real($p);
        if (!defined $t) { $jail eq "" ? fail("notfound", "the link leads nowhere") : outside() }
        $p = $t;
        jailed($p, $jail) or outside();
    }
    elsif ($path ne $jail) { jailed($p, $jail) or outside() }
    my @s = stat $p;
    if (!@s) { $! == 2 || $! == 20 ? fail("notfound", "nothing is there") : failed("$!") }
    fail("invalid", "it is not a regular file") if !-f _;
    open my $f, "<", $p or failed("$!");
    my $content = "";
    while ($limit > length $content) {
        my $n = read $f, $content, $limit - length $content, length $content;
        defined $n or failed("$!");
        last if !$n;
    }
    return "K\0$content";
}

sub boot {
    open my $f, "<", shift or return "-";
    my $b = <$f>;
    return defined $b && $b =~ /(\S+)/ ? $1 : "-";
}
sub mounts {
    open my $f, "<", "/proc/mounts" or return "";
    return join "", map { /^(\S+ \S+ \S+)/ ? "$1\n" : "" } <$f>;
}
sub words_of {
    my ($path, $n) = @_;
    open my $f, "<", $path or return ("") x $n;
    my $line = readline $f;
    return ("") x $n if !defined $line || $line !~ s/\n\z//;
    my @w = split / /, $line, $n;
    return map { $_ // "" } @w[0 .. $n - 1];
}

# Only changes need this:
# Resolves the parent directory of a write, and checks the grant. Returns the real path and the missing part.
sub begin {
    my ($parent, $name, $jail) = @_;
    check_accounts();
    my ($r, $rest) = near($parent) or failed("no permission to enter $parent");
    my $path = $parent eq "/" ? "/$name" : "$parent/$name";
    $path eq $jail || jailed(below($r eq "/" ? $rest : "$r$rest", $name), $jail) or outside();
    return ($r, $rest);
}
sub enter {
    my $r = shift;
    chdir $r or failed("no permission to enter $r");
    here() eq $r or fail("conflict", "its directory was moved meanwhile");
}
sub enter_parent {
    my ($r, $rest) = @_;
    $rest eq "" or failed("the directory $r$rest does not exist; make it first");
    enter($r);
}
sub differs { fail("conflict", "it is not any more what it was when it was looked at") }
sub same {
    my ($n, $was, $mark) = @_;
    return !(-e $n || -l $n) if $was eq "-";
    return -f $n && !-l $n && ($mark eq "" || do { my ($h, $size) = split / /, $mark; sha($n, $size || 0) eq $h }) if $was eq "f";
    return -d $n && !-l $n if $was eq "d";
    return -l $n && readlink $n eq $mark if $was eq "l";
    return -e $n && !-l $n;
}
sub id {
    my ($kind, $find, $wanted) = @_;
    return -1 if $wanted eq "";
    my $n = $find->($wanted);
    return $n if defined $n;
    $wanted =~ /\A[0-9]+\z/ or failed("invalid $kind: $wanted");
    return $wanted;
}
sub refused { fixed(here(), shift) or failed(shift) }
# Sets the owner and group, and then the mode, of a path whose stat is @s. Empty values are skipped. Returns true if
# anything changed.
sub dress {
    my ($what, $mode, $user, $group, @s) = @_;
    my ($uid, $gid) = (id("user", \&user_id, $user), id("group", \&group_id, $group));
    my $changed = 0;
    if ($uid >= 0 && $uid != $s[4] || $gid >= 0 && $gid != $s[5]) {
        chown $uid, $gid, $what or refused($s[0], "$!");
        @s = stat $what;
        $changed = 1;
    }
    if ($mode ne "" && oct($mode) != ($s[2] & 07777)) {
        chmod oct($mode), $what or refused($s[0], "$!");
        $changed = 1;
    }
    return $changed;
}
# Returns the answer to a write. If that has changed something, the files and folders are flushed first.
sub verdict {
    shift or return "K\0unchanged\0";
    my (undef, $fsync) = calls();
    output("sync", @_) if !$fsync;
    for my $path ($fsync ? @_ : ()) {
        open my $f, "<:unix", $path or next;
        # EIO, ENOSPC and EDQUOT. Some file systems can't flush a folder at all.
        failed("it can't be flushed: $!") if syscall($fsync, fileno $f) && grep { $! == $_ } 5, 28, 122;
    }
    return "K\0changed\0";
}
# True unless a file is known to have no extended attributes, of which an ACL is one.
sub may_be_listed {
    my $what = shift;
    my (undef, undef, $listxattr) = calls();
    return !$listxattr || syscall($listxattr, $what, 0, 0) > 0;
}
# Copies the temporary file $t into $n, as `overwrite` of the shell does. If that fails halfway, $t stays.
sub overwrite {
    my ($t, $n, @attributes) = @_;
    open my $from, "<:unix", $t or failed("$!");
    open my $to, "+<:unix", $n or failed("it cannot be written in place: is it mounted read-only?");
    my ($kept, $size, $piece) = ($temp, 0);
    undef $temp;
    my $broken = sub { failed("$!: the new content is in $kept") };
    while (my $length = sysread($from, $piece, 131072) // $broken->()) { put($to, $piece) or $broken->(); $size += $length }
    truncate $to, $size or $broken->();
    dress($to, @attributes, stat $to);
    verdict(1, $n);
    unlink $t;
}
sub change_file {
    my ($fed, $started, @a) = @_;
    my ($parent, $name, $jail, $was, $mark, $mode, $user, $group, $beside, $size, undef, $text, @validate) = @a;
    enter_parent(begin(@a));
    my ($n, $t) = ("./$name", "./$beside");
    if ($was eq "f" && ($mode eq "" || $user eq "" || $group eq "")) {
        my @s = stat $n or differs();
        $mode = sprintf "%o", $s[2] & 07777 if $mode eq "";
        $user = $s[4] if $user eq "";
        $group = $s[5] if $group eq "";
    }
    # The file is private until it has its attributes, unless it gets the system's defaults.
    my $plain = $mode eq "" && "$user$group" eq "";
    umask($plain ? 022 : 077);
    $mode = "644" if $mode eq "" && !$plain;
    sysopen my $f, $t, brand_new(), $plain ? 0666 : 0600 or failed("$!");
    $temp = here() . "/$beside";
    if ($fed) {
        $started->();
        my $left = $size;
        while ($left > 0) {
            my ($letter, $length) = block() or exit 1;
            $letter eq "D" && $length <= $left or exit 1;
            while ($length > 0) {
                my $piece = bytes($length > 131072 ? 131072 : $length);
                $length -= length $piece;
                $left -= length $piece;
                put($f, $piece) or failed("$!");
            }
        }
    }
    else {
        put($f, $text) or failed("$!");
        length $text == $size or failed("what arrived is not what was sent: " . length($text) . " bytes of $size");
    }
    if ($was eq "f") {
        # Copy the old file's extended attributes and its ACL, which replaces the directory's default ACL.
        dress($f, "", $user, $group, stat $f);
        output("cp", "--attributes-only", "--preserve=mode,xattr", "--", $n, $t) if may_be_listed($n) || may_be_listed($t);
    }
    dress($f, $mode, $user, $group, stat $f);
    output("chcon", "--reference=$n", $t) if $was eq "f" && -e "/sys/fs/selinux/enforce";
    if (@validate) {
        my $said = output(@validate);
        failed("the new content was refused by $validate[0] (exit code " . ($? >> 8) . "), the old one is untouched: $said") if $?;
    }
    my (undef, $fsync) = calls();
    if ($fsync) { syscall($fsync, fileno $f) == 0 or failed("$!") }
    # Carp is stubbed out. It takes longer to load than the rest of IO, which only needs it for import errors.
    elsif (eval { local $INC{"Carp.pm"} = "none"; require IO }) { IO::Handle::sync($f) or failed("$!") }
    else { words("sync", $t) }
    close $f or failed("$!");
    same($n, $was, $mark) or differs();
    my @old = $was eq "f" ? stat $n : ();
    # A rename would part the file from its other names, and fails with EBUSY on a mount point.
    if (@old && $old[3] > 1 && !($old[2] & 0100)) { overwrite($t, $n, $mode, $user, $group) }
    elsif (!rename $t, $n) {
        if ($! == 16 && @old) { overwrite($t, $n, $mode, $user, $group) }
        else { -d $n ? fail("conflict", "a directory is there now") : failed("$!") }
    }
    undef $temp;
    return verdict(1, ".");
}
sub change_attributes {
    my ($parent, $name, $jail, $was, $mark, $mode, $user, $group) = @_;
    enter_parent(begin(@_));
    same("./$name", $was, $mark) or differs();
    return verdict(dress("./$name", $mode, $user, $group, stat "./$name"), "./$name");
}
sub change_directory {
    my ($parent, $name, $jail, $was, $mark, $mode, $user, $group) = @_;
    my ($r, $rest) = begin(@_);
    enter($r);
    my $n = ".$rest/$name";
    same($n, $was, $mark) or differs();
    return verdict(dress($n, $mode, $user, $group, stat $n), $n) if $was ne "-";
    umask 022;
    my @above = (my $d = ".");
    for my $part (split m{/}, $rest) {
        next if $part eq "";
        push @above, $d .= "/$part";
        mkdir $d, 0777 or -d $d or failed("$!");
    }
    my $plain = $mode eq "" && "$user$group" eq "";
    mkdir $n, $plain ? 0777 : 0700 or failed("$!");
    my @s = stat $n;
    # A new directory inherits the setgid bit, unless a mode was given.
    $mode = sprintf "%o", 0755 | $s[2] & 02000 if $mode eq "" && !$plain;
    dress($n, $mode, $user, $group, @s);
    return verdict(1, $n, @above);
}

# The functions from here to `release` implement leases. See state/lease.rs, whose shell scripts do the same.
sub note {
    my ($path, $line, $new) = @_;
    my $f;
    ($new ? sysopen $f, $path, brand_new(), 0666 : open $f, ">", $path) or return;
    return put($f, "$line\n") && close $f;
}
# Writes $line as the next lock file, and returns the fields of the present lock.
sub guard {
    my ($g, $line) = @_;
    my ($n, $k, $next) = (0, 0, "$g/lock.new");
    until (note($next, $line, 1)) {
        fail("$g was removed meanwhile") if !-d $g;
        if (++$n >= 50) {
            $n = 0;
            fail("$next cannot be written (disk full, or read-only?)") if ++$k >= 3;
            unlink $next;
        }
        select undef, undef, undef, 0.1;
    }
    $temp = $next;
    my ($r, $s, $t, $o) = words_of("$g/lock", 4);
    # A garbled lock doesn't count.
    ($r, $s) = ("", 0) if $s !~ /\A[0-9]+\z/;
    ($r, $t) = ("", 0) if $t !~ /\A[0-9]+\z/;
    return ($r, $s, $t, $o);
}
sub session {
    my ($x, $y) = words_of(shift() . "/session", 2);
    ($x, $y) = ("", "") if "$x$y" !~ /\A[0-9]*\z/;
    return ($x eq "" ? 0 : $x, $y);
}
sub folders {
    my ($d, $sofar) = (shift, "");
    for my $part (split m{/}, substr $d, 1) {
        $sofar .= "/$part";
        mkdir $sofar, 0777 or -d $sofar or return;
    }
    return 1;
}
sub acquire {
    my ($run, $session, $owner, $seconds, @over) = @_;
    my ($state, $user) = map { $_ // "" } @ENV{qw(XDG_STATE_HOME HOME)};
    my $g =
          $state =~ m{\A/}           ? "$state/runbook-target"
        : -w "/var/lib"              ? "/var/lib/runbook"
        : $user ne "" && -w $user    ? "$user/.local/state/runbook-target"
        :                              return "S\0";
    # Unusual cases, such as a full or read-only disk, are left to the shell.
    return "S\0" if grep { -d "$_/runbook-state-$>$g/runs" } qw(/run/lock /dev/shm /tmp);
    umask 077;
    my $d = "$g/runs/$run";
    my ($fresh, $m, $p) = (!-d $d, 0, $g);
    while ($p =~ s{/[^/]*\z}{} && $p ne "" && !-d $p) { $m++ }
    # A run that releases its lease may remove a folder in between.
    my $has_room = (folders($d) || folders($d)) && ($m == 0 || note("$g/made", $m)) && note("$d/room.$$", "x");
    unlink "$d/room.$$";
    return "S\0" if !$has_room;
    my $now = time;
    my ($r, $s, $t, $o) = guard($g, "$run $session " . ($now + $seconds) . " $owner");
    my $over = "";
    if ($r ne "" && $r ne $run && $t > $now) {
        if ("$r $s $t" ne "@over") {
            rmdir $d if $fresh;
            unlink $temp;
            undef $temp;
            return join "", map { "$_\0" } "H", "$g/lock", $r, $t - $now, $o, $s, $t;
        }
        $over = "$g/runs/$r";
    }
    my ($x, $y) = session($d);
    if ($x > $session || $r eq $run && $s > $session) {
        unlink $temp;
        undef $temp;
        return "N\0";
    }
    # If two hosts of a runbook are this machine, a command of the other one may be reading the file.
    if ($x != $session || $y eq "") {
        $y = $session if $x == 0 || $y eq "";
        note("$d/session", "$session $y") or fail("$!");
    }
    rename $temp, "$g/lock" or fail("$!");
    undef $temp;
    # The old run's marks aren't needed. Without its folder, its late commands refuse to run.
    clear($over) if $over ne "" && (session($over))[0] <= $s;
    return "K\0$g\0$y\0";
}
sub clear {
    my $d = shift;
    opendir my $all, $d or return;
    unlink map { "$d/$_" } grep { !/\A\.\.?\z/ } readdir $all;
    rmdir $d;
}
sub release {
    my ($g, $run, $session, $keep) = @_;
    return "K\0" if !-d $g;
    my ($r, $s) = guard($g, "$run $session 0 leaving");
    unlink "$g/lock" if $r eq $run && $s == $session;
    my ($d, $m) = ("$g/runs/$run", words_of("$g/made", 1));
    clear($d) if $keep ne "keep" && (session($d))[0] == $session;
    $m = "" if $m !~ /\A[0-9]*\z/;
    # The last run to leave removes the parents that were created.
    rmdir "$g/runs";
    unlink "$g/made" if $m ne "" && !-d "$g/runs" && !-d "$g/due";
    unlink $temp;
    undef $temp;
    $m = 0 if $m eq "";
    while (rmdir $g && $m > 0) { $m--; $g =~ s{/[^/]*\z}{} }
    return "K\0";
}

# All need this:
sub operate {
    my ($nonce, $name, @a) = @_;
    my $start = "$nonce S 0\n";
    my $started = sub { put(*STDOUT, $start); $start = "" };
    my $said = eval {
          $name eq "who" ? "$$ " . boot(@a) . " perl\n" . mounts()
        : $name eq "ask" ? ask(@a)
        : $name eq "look" ? look(@a)
        : $name eq "write" ? change_file($a[10] ne "text", $started, @a)
        : $name eq "set" ? change_attributes(@a)
        : $name eq "directory" ? change_directory(@a)
        : $name eq "acquire" ? acquire(@a)
        : $name eq "release" ? release(@a)
        :                    die "no operation $name\n";
    };
    my $status = 0;
    if ($@) {
        ($said, $status) = ref $@ ? (join("", map { "$_\0" } "X", @{$@}), 0) : ($@, 1);
        if (defined $temp) { unlink $temp; undef $temp }
    }
    # Everything goes to one stream, because each write costs a packet and a wake-up.
    put(*STDOUT, "$start$said$nonce A $status\n") or exit 1;
    back();
    umask $umask;
}

binmode DATA;
while (my ($letter, $length) = block()) {
    my $b = bytes($length);
    %accounts = () if $letter ne "F";
    if ($letter eq "F") { operate(unpack "(N/a*)*", $b) }
    elsif ($letter eq "C") { command(unpack "(N/a*)*", $b) }
    elsif ($letter eq "L") { eval $b; die $@ if $@ }
    elsif ($letter eq "B") {
        my ($nonce, @groups) = split / /, $b;
        next if !grep { kill 0, -$_ } @groups;
        put(*STDOUT, "$nonce B \n") && put(*STDERR, "$nonce B \n");
        exit;
    }
    elsif ($letter eq "S") {
        if (!$sh) {
            local $ENV{RB_L} = $locale;
            $sh = open $to_sh, "|-", "sh" or exit 1;
        }
        put($to_sh, $b) or exit 1;
    }
}
# When the worker's input ends, it closes the shell's input too.
if ($sh) {
    my $pid = $sh;
    undef $sh;
    close $to_sh;
    exit($? >> 8);
}
