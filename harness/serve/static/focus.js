// Gives the keyboard to the embedded page, which is the one that scrolls.
"use strict";
document.getElementById("report").focus();
