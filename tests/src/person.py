"""`QUESTION ANSWER ... -- PROGRAM ARGUMENT...`: answers the first question with which the terminal's text ends."""

import os
import pty
import select
import sys
import termios
import time

words = sys.argv[1:]
end = words.index("--")
answers = dict(zip(words[:end:2], words[1:end:2], strict=True))
pid, terminal = pty.fork()
if pid == 0:
    os.execvp(words[end + 1], words[end + 1 :])
seen = b""
while True:
    # A question that has no answer would wait for ever.
    if seen.endswith((b"] ", b": ")) and not select.select([terminal], [], [], 30)[0]:
        os.kill(pid, 9)
    try:
        seen += os.read(terminal, 4096)
    except OSError:
        break
    for question, answer in answers.items():
        if seen.lower().endswith(question.encode()):
            while ("password" in question or "access_key)" in question) and termios.tcgetattr(terminal)[
                3
            ] & termios.ECHO:
                time.sleep(0.01)
            os.write(terminal, answer.encode() + b"\n")
            break
sys.stdout.buffer.write(seen)
sys.exit(os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]))
