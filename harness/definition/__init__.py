"""What a test is, and how the user's options become one.

options         the table of all options, for flags, plans and pytest markers
groups          the headings under which the help lists options
scenario_file   the steps and options in a scenario file
builder         turns options into a test
client_probe    asks a client process what it offers, for the builder
variation       gives the test what its seed draws from `presets` or `profiles`
validation      refuses a test that cannot run
test            the result: everything needed to run a test and to repeat it
layers          which layers it needs, and for which points it waits
spellings       equivalent ways to write its options
command_lines   the commands that repeat it
"""
