/* The stub is one page of code. The page that all processes of a node share is mapped directly behind it. */
SECTIONS {
    .text 0 : { *(.text.first) *(.text .text.* .rodata .rodata.*) }
    . = 4096;
    shared_page = .;
}
